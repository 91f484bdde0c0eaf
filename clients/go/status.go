package authmesh

import (
	"cmp"
	"encoding/json"
	"errors"
	"strings"
	"time"
)

// Status describes a mesh, for health checks and metrics.
type Status struct {
	// Loaded says that the revocations have arrived. It stays true during an outage.
	Loaded bool `json:"loaded"`
	// Coherent says that a node guarantees that the mesh has every revocation.
	Coherent bool `json:"coherent"`
	// Cause says why the mesh is not coherent.
	Cause string `json:"cause,omitzero"`
	// BlindSince is the time since which the mesh has not been coherent.
	BlindSince time.Time `json:"blind_since,omitzero"`
	// Revocations is the number of revocations in memory.
	Revocations int `json:"revocations"`
	// Hits counts the lookups that the cache has decided.
	Hits uint64 `json:"hits"`
	// Misses counts the lookups that needed a node.
	Misses uint64 `json:"misses"`
	// Stale counts the hits and misses that accepted a token although the mesh or the node was blind or cut off.
	Stale uint64 `json:"stale"`
	// Cached is the number of cached tokens.
	Cached int `json:"cached"`
	// CacheBytes is the approximate memory of the cache.
	CacheBytes int `json:"cache_bytes"`
	// RevocationBytes is the approximate memory of the revocations.
	RevocationBytes int `json:"revocation_bytes"`
	// Ready is for a readiness probe: the mesh is loaded and open, and has no SetupError. It stays true in an outage.
	Ready bool `json:"ready"`
	// SetupError says why the nodes refuse this service's calls. It clears by itself once they are corrected.
	SetupError string `json:"setup_error,omitzero"`
	// Rejections counts the rejected tokens. A request without a token does not count.
	Rejections Rejections `json:"rejections"`
	// MissTime is the total time that misses have taken.
	MissTime time.Duration `json:"miss_time"`
	// BlindTime is the total time for which the mesh has been blind since it was first coherent.
	BlindTime time.Duration `json:"blind_time"`
}

// Status returns the current status. It makes no network call.
func (m *Mesh) Status() Status {
	view, now := m.state.view.Load(), m.timing.now()
	blindTime, isBlind := view.blindTime(now)
	status := Status{
		Loaded:      view.table != nil,
		Coherent:    !isBlind,
		Revocations: m.state.revocationCount(),
		Hits:        m.hits.total(),
		Misses:      m.misses.total(),
		Stale:       m.stale.total(),
		Cached:      m.cache.size(),
		CacheBytes:  m.cache.memory(),
		Rejections:  newRejections(m.rejections.ByCode()),
		MissTime:    time.Duration(m.missTime.Load()),
		BlindTime:   view.totalBlindTime(now),
	}
	status.RevocationBytes = markBytes * status.Revocations

	if text := m.setupError.Load(); text != nil {
		status.SetupError = *text
	}
	status.Ready = status.Loaded && status.SetupError == "" && !m.isClosed.Load()

	if isBlind {
		status.BlindSince = now.time().Add(-blindTime)
		if status.Cause, _ = m.state.cause(); m.isClosed.Load() {
			status.Cause = ErrClosed.Error()
		}
	}
	return status
}

// Rejections counts rejected tokens by their [CodeOf]. It is not a map, so that a [Status] stays comparable.
type Rejections struct {
	// text is a JSON object with sorted keys, or "" if there are no rejections.
	text string
}

func newRejections(byCode map[string]uint64) Rejections {
	if len(byCode) == 0 {
		return Rejections{}
	}
	text, _ := json.Marshal(byCode)
	return Rejections{string(text)}
}

// ByCode returns a new map with the counts. It has at most 32 keys, and further codes count as "other".
func (r Rejections) ByCode() (byCode map[string]uint64) {
	json.Unmarshal([]byte(r.String()), &byCode)
	return byCode
}

// String returns the counts as a JSON object.
func (r Rejections) String() string { return cmp.Or(r.text, "{}") }

// MarshalJSON implements [json.Marshaler].
func (r Rejections) MarshalJSON() ([]byte, error) { return []byte(r.String()), nil }

// UnmarshalJSON implements [json.Unmarshaler].
func (r *Rejections) UnmarshalJSON(data []byte) error {
	var byCode map[string]uint64
	err := json.Unmarshal(data, &byCode)
	*r = newRejections(byCode)
	return err
}

func (m *Mesh) countRejection(err error) { m.rejections.Add(CodeOf(err)) }

// recordSetup takes the error of a call to the nodes, or nil if one has answered. An outage changes nothing.
func (m *Mesh) recordSetup(err error) {
	if errors.Is(err, ErrSetup) {
		text := strings.TrimPrefix(err.Error(), ErrUnavailable.Error()+": ")
		m.setupError.Store(&text)
	} else if err == nil && m.setupError.Load() != nil {
		m.setupError.Store(nil)
	}
}
