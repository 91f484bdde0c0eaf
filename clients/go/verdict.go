package authmesh

import (
	"math"
	"sync/atomic"
	"time"
)

// A verdict is a node's response to a valid token.
type verdict struct {
	// The fields that a hit reads come first, so that they share cache lines.
	cacheKey cacheKey
	claims   Claims
	deadline instant
	// tagExtension is how much longer the verdict lasts while its tag is listed.
	tagExtension time.Duration
	// checked is twice the version of the last view in which the verdict was current, plus 1 if its tag was listed.
	checked atomic.Uint64
	isUsed  atomic.Bool
	// wasRevoked outlasts the revocation, which a node with a fast clock may declare expired.
	wasRevoked atomic.Bool
	// next is the next verdict in the cache's bucket.
	next atomic.Pointer[verdict]
	// slot is the position in the cache's ring. The cache's lock guards it.
	slot int
	// countedBytes is the verdict's share of the cache's bytes. The cache's lock guards it.
	countedBytes int
	// owner is set while the verdict is cached.
	owner atomic.Pointer[cache]

	// named has those of the node's named claims that a claim of the token hides.
	named Claims
	// names are the keyed hashes by which the token can be revoked. They were computed with clusterKey and pointers.
	names      []string
	clusterKey string
	pointers   []string
	tag        string
	// sentAt is the time of the request on the monotonic clock.
	sentAt   time.Duration
	issuedAt int64
	expiry   instant
	// leeway is for how long after expiry a node still accepts the token. Only watches use it.
	leeway  time.Duration
	isStale bool
}

func (r *response) verdict(key cacheKey, pointers []string) *verdict {
	expiresIn := maxSpan
	if r.ExpiresIn != nil {
		expiresIn = fromMilliseconds(*r.ExpiresIn)
	}
	maxTTL := expiresIn
	if key.maxAge.IsSet {
		maxTTL = min(maxTTL, key.maxAge.Max)
	}
	ttl := min(fromMilliseconds(r.TTL), maxTTL)
	tagTTL := min(fromMilliseconds(r.TagTTL), maxTTL)

	// Every revocation of its names covers a token without a time of issue.
	issuedAt := int64(math.MinInt64)
	if r.IssuedAt != nil {
		issuedAt = int64(math.Floor(min(max(*r.IssuedAt, -1<<62), 1<<62)))
	}

	v := &verdict{
		cacheKey:     key,
		claims:       Claims(r.Claims),
		named:        Claims(r.Named),
		names:        r.Names,
		clusterKey:   r.Key,
		pointers:     pointers,
		issuedAt:     issuedAt,
		deadline:     r.sentAt.add(ttl),
		tag:          r.Tag,
		tagExtension: max(tagTTL-ttl, 0),
		sentAt:       r.sentAt.monotonic,
		expiry:       r.sentAt.add(expiresIn),
		leeway:       fromMilliseconds(r.Leeway),
		isStale:      r.Stale,
	}

	for _, set := range []*claimSet{v.claims.set, v.named.set} {
		if set != nil {
			set.origin = v
		}
	}
	return v
}

func (v *verdict) validUntil() instant { return v.expiry.add(v.leeway) }

// claim returns the value that a required claim is compared with. The caller must not modify it.
func (v *verdict) claim(name string) any {
	if value, isHidden := v.named.orEmpty().values()[name]; isHidden {
		return value
	}
	return v.claims.orEmpty().values()[name]
}
