package authmesh

import (
	"crypto/sha256"
	"encoding/binary"
	"iter"
	"slices"
	"sync"
	"sync/atomic"

	"authmesh.invalid/authmesh/internal/policy"
)

const (
	maxBuckets = 1 << 20
	// sweepSlice is the number of verdicts that a sweep examines before it lets other writers in.
	sweepSlice = 256
)

type digest [sha256.Size]byte

func hashToken(token string) (sum digest) {
	// Converting the string would allocate, so it passes through a buffer on the stack.
	var buffer [256]byte
	hash := sha256.New()
	for token != "" {
		n := copy(buffer[:], token)
		hash.Write(buffer[:n])
		token = token[n:]
	}
	hash.Sum(sum[:0])
	return sum
}

type cacheKey struct {
	digest digest
	maxAge policy.Limit
}

// A cache is a bounded hash table with CLOCK eviction. A lookup takes no lock, and writes to a verdict only once for
// each turn of the clock.
type cache struct {
	// A bucket is a linked list. All verdicts on one token are in the same bucket.
	buckets  []atomic.Pointer[verdict]
	capacity int
	// Keeps the fields that misses write away from those that hits read.
	_ [128]byte

	mu   sync.Mutex
	ring []*verdict
	hand int
	// bytes is the sum of the verdicts' sizes.
	bytes int
}

func newCache(capacity int) *cache {
	return &cache{buckets: make([]atomic.Pointer[verdict], min(capacity, maxBuckets)), capacity: capacity}
}

func (c *cache) get(key cacheKey) *verdict {
	for v := range c.verdictsOn(key.digest) {
		if v.cacheKey == key {
			if !v.isUsed.Load() {
				v.isUsed.Store(true)
			}
			return v
		}
	}
	return nil
}

func (c *cache) put(v *verdict) {
	c.mu.Lock()
	defer c.mu.Unlock()
	replaced := c.get(v.cacheKey)
	if replaced != nil {
		v.isUsed.Store(true)
	} else if len(c.ring) == c.capacity {
		replaced = c.nextVictim()
	}
	bucket := c.bucket(v.cacheKey.digest)
	v.next.Store(bucket.Load())
	bucket.Store(v)
	v.owner.Store(c)
	c.count(v, v.size())
	if replaced == nil {
		v.slot = len(c.ring)
		c.ring = append(c.ring, v)
		return
	}
	c.unlink(replaced)
	v.slot = replaced.slot
	c.ring[v.slot] = v
}

func (c *cache) deleteToken(token digest) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for v := range c.verdictsOn(token) {
		c.remove(v)
	}
}

// sweep deletes the dead verdicts. It goes backwards, because a deletion moves the last verdict into the gap.
func (c *cache) sweep(isDead func(*verdict) bool) {
	for end := c.size(); end > 0; end -= sweepSlice {
		c.mu.Lock()
		for i := min(end, len(c.ring)) - 1; i >= max(end-sweepSlice, 0); i-- {
			if isDead(c.ring[i]) {
				c.remove(c.ring[i])
			}
		}
		c.mu.Unlock()
	}
}

func (c *cache) remove(v *verdict) {
	c.unlink(v)
	last := len(c.ring) - 1
	c.ring[last].slot = v.slot
	c.ring[v.slot] = c.ring[last]
	c.ring = slices.Delete(c.ring, last, last+1)
}

func (c *cache) size() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.ring)
}

// memory is an estimate in bytes.
func (c *cache) memory() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.bytes + pointerBytes*(len(c.buckets)+cap(c.ring))
}

// recount updates the size of a verdict, unless it has left the cache meanwhile.
func (c *cache) recount(v *verdict) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if v.owner.Load() == c {
		c.count(v, v.size())
	}
}

func (c *cache) count(v *verdict, bytes int) {
	c.bytes += bytes - v.countedBytes
	v.countedBytes = bytes
}

func (c *cache) nextVictim() *verdict {
	// Concurrent hits can mark verdicts as fast as the hand clears them, so the search ends after one turn.
	for steps := 0; ; steps++ {
		v := c.ring[c.hand]
		c.hand = (c.hand + 1) % len(c.ring)
		if !v.isUsed.Swap(false) || steps == len(c.ring) {
			return v
		}
	}
}

// unlink leaves the verdict's own link intact, because a concurrent lookup may be about to follow it.
func (c *cache) unlink(v *verdict) {
	link := c.bucket(v.cacheKey.digest)
	for link.Load() != v {
		link = &link.Load().next
	}
	link.Store(v.next.Load())
	v.owner.Store(nil)
	c.count(v, 0)
}

// verdictsOn yields the token's verdicts for every maximum age.
func (c *cache) verdictsOn(token digest) iter.Seq[*verdict] {
	return func(yield func(*verdict) bool) {
		for v := c.bucket(token).Load(); v != nil; v = v.next.Load() {
			if v.cacheKey.digest == token && !yield(v) {
				return
			}
		}
	}
}

func (c *cache) bucket(token digest) *atomic.Pointer[verdict] {
	return &c.buckets[binary.LittleEndian.Uint32(token[:])%uint32(len(c.buckets))]
}
