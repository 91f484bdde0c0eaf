package authmesh

import (
	"maps"
	"math"
	"time"
)

const (
	maxTags = 1024
	// maxNodeLag is for how long another node may still use a tag that the stream's node has removed.
	maxNodeLag = 3 * time.Second
	// tagGrace is for how long after the end of a lease the tags still extend the life of verdicts.
	tagGrace = 30 * time.Second
)

// A tagSet lists what verdicts may rest on: the nodes' current rules, signing keys and cache generation. It is
// immutable. Its times are on the monotonic clock.
type tagSet struct {
	// validFrom has, for each listed tag, the time after which a request must have been sent.
	validFrom   map[string]time.Duration
	lastRemoval time.Duration
	// isOff says that the node has sent an empty list, which turns the cache off.
	isOff bool
}

var noTags = &tagSet{lastRemoval: math.MinInt64}

// replace returns the set for a list from the stream. It returns s if nothing has changed.
func (s *tagSet) replace(tags []string, now instant) *tagSet {
	next := &tagSet{validFrom: map[string]time.Duration{}, lastRemoval: s.lastRemoval, isOff: len(tags) == 0}
	for _, tag := range tags {
		if from, isListed := s.validFrom[tag]; isListed {
			next.validFrom[tag] = from
		}
	}
	if s.isOff || len(next.validFrom) < len(s.validFrom) {
		next.lastRemoval = now.monotonic
	}
	for _, tag := range tags {
		if !next.lists(tag) {
			next.validFrom[tag] = next.lastRemoval
		}
	}
	if next.isOff == s.isOff && maps.Equal(next.validFrom, s.validFrom) {
		return s
	}
	return next
}

func (s *tagSet) lists(tag string) bool {
	_, isListed := s.validFrom[tag]
	return isListed
}

// withdraws reports whether the verdict may rest on something that no longer holds.
func (s *tagSet) withdraws(v *verdict) bool {
	from, isListed := s.validFrom[v.tag]
	if !isListed {
		from = s.lastRemoval + maxNodeLag
	}
	return s.isOff || v.sentAt <= from
}
