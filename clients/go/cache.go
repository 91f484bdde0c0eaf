package authmesh

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"sync"
	"sync/atomic"

	"authmesh.invalid/authmesh/internal/policy"
)

const maxBuckets = 1 << 20

type digest [sha256.Size]byte

func hashToken(token string) digest {
	// Converting the string would allocate. Most tokens fit into this buffer on the stack.
	var buffer [2048]byte
	return sha256.Sum256(append(buffer[:0], token...))
}

type cacheKey struct {
	digest digest
	maxAge policy.Limit
}

// A verdict is a node's response to a valid token.
type verdict struct {
	cacheKey cacheKey
	claims   Claims
	// names are the keyed hashes by which the token can be revoked. They were computed with clusterKey and pointers.
	names      []string
	clusterKey string
	pointers   []string
	issuedAt   int64
	deadline   instant
	expiry     instant
	isStale    bool

	// checkedVersion is the version of the last view in which the verdict was current.
	checkedVersion atomic.Uint64
	isUsed         atomic.Bool
	// slot is the position in the cache's ring. The cache's lock guards it.
	slot int
}

// A cache is a bounded hash table with CLOCK eviction. A lookup takes no lock, and writes to a verdict only once for
// each turn of the clock.
type cache struct {
	// A bucket is replaced instead of modified. All verdicts on one token are in the same bucket.
	buckets  []atomic.Pointer[[]*verdict]
	capacity int
	// Keeps the fields that misses write away from those that hits read.
	_ [128]byte

	mu   sync.Mutex
	ring []*verdict
	hand int
}

func newCache(capacity int) *cache {
	return &cache{buckets: make([]atomic.Pointer[[]*verdict], min(capacity, maxBuckets)), capacity: capacity}
}

func (c *cache) get(key cacheKey) *verdict {
	for _, v := range c.load(key.digest) {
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
	// Linking comes first, so that a concurrent lookup of a replaced token finds one of the two verdicts.
	c.store(v.cacheKey.digest, append([]*verdict{v}, c.load(v.cacheKey.digest)...))
	if replaced == nil {
		v.slot = len(c.ring)
		c.ring = append(c.ring, v)
		return
	}
	c.unlink(replaced)
	v.slot = replaced.slot
	c.ring[v.slot] = v
}

// deleteToken deletes the token's verdicts for every maximum age.
func (c *cache) deleteToken(token digest) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, v := range c.load(token) {
		if v.cacheKey.digest == token {
			c.unlink(v)
			last := len(c.ring) - 1
			c.ring[last].slot = v.slot
			c.ring[v.slot] = c.ring[last]
			c.ring = slices.Delete(c.ring, last, last+1)
		}
	}
}

func (c *cache) size() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.ring)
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

func (c *cache) unlink(v *verdict) {
	bucket := slices.Clone(c.load(v.cacheKey.digest))
	c.store(v.cacheKey.digest, slices.DeleteFunc(bucket, func(other *verdict) bool { return other == v }))
}

func (c *cache) load(token digest) []*verdict {
	if bucket := c.bucket(token).Load(); bucket != nil {
		return *bucket
	}
	return nil
}

func (c *cache) store(token digest, bucket []*verdict) {
	c.bucket(token).Store(&bucket)
}

func (c *cache) bucket(token digest) *atomic.Pointer[[]*verdict] {
	return &c.buckets[binary.LittleEndian.Uint32(token[:])%uint32(len(c.buckets))]
}
