package authmesh

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
)

func TestTheReportedMemoryIsCloseToTheHeap(t *testing.T) {
	const capacity = 4000
	expectClose := func(what string, estimate, heap int) {
		if t.Logf("%s: %d bytes, estimated as %d", what, heap, estimate); estimate > 2*heap || heap > 2*estimate {
			t.Fail()
		}
	}
	name := strings.Repeat("n", 22)
	claims := `{"sub":"ann","exp":1800000000,"roles":["admin"],"realm_access":{"roles":["staff","buyer"]},
		"resource_access":{"shop":{"roles":["read","write"]}},"name":"` + strings.Repeat("s", 100) + `"}`
	body := fmt.Appendf(nil, `{"key":%[1]q,"names":[%[1]q,%[1]q,%[1]q,%[1]q,%[1]q],"claims":%s,"named":{"org":7}}`,
		name, claims)
	before := heapBytes()
	c := newCache(capacity)
	for i := range capacity + 100 {
		var r response
		r.parse(200, body)
		c.put(r.verdict(cacheKey{digest: hashToken(fmt.Sprint(i))}, nil))
	}
	expectClose("cache", c.memory(), heapBytes()-before)

	undecoded := c.ring[0]
	for _, v := range c.ring[1:] {
		v.claim("roles")
	}
	expectClose("cache with decoded claims", c.memory(), heapBytes()-before)

	c.sweep(func(*verdict) bool { return true })
	undecoded.claim("roles")
	expectEqual(t, "bytes after all tokens have expired", c.bytes, 0)

	before = heapBytes()
	var set markSet
	for i := range 10 * capacity {
		set.add([]mark{{name: fmt.Sprintf("%022d", i)}})
	}
	heap := heapBytes() - before
	expectClose("revocations", markBytes*set.size, heap)
	runtime.KeepAlive(&set)
}

func TestReportsHaveTheMemoryOfRevocations(t *testing.T) {
	node := newNode(t)
	followNode(t, node, reportOften).deliver(node, revocationOf("alice"))
	expectEqual(t, "bytes", node.nextReport(t).RevocationBytes, markBytes)
}
