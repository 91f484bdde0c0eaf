package authmesh

import (
	"runtime"
	"sync"
	"sync/atomic"
)

// A counter is split into stripes, so that cores do not write to the same cache line.
type counter struct {
	stripes []stripe
	next    atomic.Uint32
	// A pool keeps one item for each processor, so a core gets the stripe that it used last.
	pool sync.Pool
}

type stripe struct {
	count atomic.Uint64
	// Some CPUs have cache lines of 128 bytes, and others fetch lines of 64 bytes in pairs.
	_ [120]byte
}

func newCounter() *counter {
	c := &counter{stripes: make([]stripe, 2*runtime.NumCPU())}
	c.pool.New = func() any { return &c.stripes[c.next.Add(1)%uint32(len(c.stripes))] }
	return c
}

func (c *counter) increment() {
	s := c.pool.Get().(*stripe)
	before := s.count.Load()
	// If another core has written in between, the two share this stripe. Dropping it moves this core to the next one.
	if s.count.Add(1) == before+1 {
		c.pool.Put(s)
	}
}

func (c *counter) total() uint64 {
	var sum uint64
	for i := range c.stripes {
		sum += c.stripes[i].count.Load()
	}
	return sum
}
