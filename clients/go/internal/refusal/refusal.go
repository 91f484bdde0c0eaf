// Package refusal attaches codes to errors and counts them, so that the mesh and its fake do that alike.
package refusal

import (
	"maps"
	"sync"
)

const (
	// InsufficientClaims is the code for a token that lacks a required role or claim.
	InsufficientClaims = "insufficient_claims"
	// MaxCodes bounds the keys of [Counts], including "other".
	MaxCodes = 32
)

// An Error has a code that is more precise than the reason that it wraps.
type Error struct {
	Reason        error
	Code, Message string
}

func (e *Error) Error() string { return e.Message }

// Unwrap returns the reason.
func (e *Error) Unwrap() error { return e.Reason }

// Counts is safe for concurrent use. The zero value is empty.
type Counts struct {
	mu     sync.Mutex
	byCode map[string]uint64
}

// Add counts one rejection. A request without a token does not count.
func (c *Counts) Add(code string) {
	if code == "missing" {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byCode == nil {
		c.byCode = map[string]uint64{}
	}
	if c.byCode[code] == 0 && len(c.byCode) >= MaxCodes-1 {
		code = "other"
	}
	c.byCode[code]++
}

// ByCode returns a copy of the counts.
func (c *Counts) ByCode() map[string]uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.byCode)
}
