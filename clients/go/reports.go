package authmesh

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	mathrand "math/rand/v2"
	"net/http"
	"time"
)

const (
	version    = "0.1.0"
	reportPath = "/follow/report"
	// probeToken has the form of a JWT, so that no node sends it to a provider.
	probeToken = "e30.e30.e30"
)

type report struct {
	Process         string       `json:"process"`
	Sequence        uint64       `json:"sequence"`
	Package         string       `json:"package"`
	Version         string       `json:"version"`
	Counts          reportCounts `json:"counts"`
	Acknowledged    reportCounts `json:"acknowledged"`
	Cached          int          `json:"cached"`
	CacheBytes      int          `json:"cache_bytes"`
	RevocationBytes int          `json:"revocation_bytes"`
	Coherent        bool         `json:"coherent"`
	Ready           bool         `json:"ready"`
	Closing         bool         `json:"closing"`
}

type reportCounts struct {
	Hits       uint64     `json:"hits"`
	Misses     uint64     `json:"misses"`
	Stale      uint64     `json:"stale"`
	MissTime   int64      `json:"miss_ms"`
	BlindTime  int64      `json:"blind_ms"`
	Rejections Rejections `json:"rejections"`
}

// A reporter sends the mesh's counters to the nodes, and learns from them whether they would refuse its calls.
type reporter struct {
	mesh *Mesh
	pool *pool
	// newStream has an element once a new stream has brought its first lease.
	newStream chan struct{}

	process      string
	sequence     uint64
	acknowledged reportCounts
	isClosing    bool
}

func newReporter(m *Mesh) *reporter {
	var id [16]byte
	rand.Read(id[:])
	process := hex.EncodeToString(id[:])
	return &reporter{mesh: m, pool: newPool(m.nodes), newStream: make(chan struct{}, 1), process: process}
}

func (r *reporter) onNewStream() {
	select {
	case r.newStream <- struct{}{}:
	default:
	}
}

func (r *reporter) run(ctx context.Context) {
	timing := &r.mesh.timing
	// Streams that keep breaking must not postpone the report, so each pause heeds only one of them.
	newStream := r.newStream
	timer := time.NewTimer(withJitter(timing.report))
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-newStream:
			newStream = nil
			timer.Reset(withJitter(timing.firstReport))
		case <-timer.C:
			r.reportAndCheckSetup(ctx)
			newStream = r.newStream
			timer.Reset(withJitter(timing.report))
		}
	}
}

func withJitter(d time.Duration) time.Duration {
	return d - d/10 + mathrand.N(d/5)
}

func (r *reporter) reportAndCheckSetup(ctx context.Context) {
	m := r.mesh
	if r.report(ctx) || m.setupError.Load() == nil {
		return
	}
	// A service that is not ready gets no requests, so only a call of its own can show that the error has passed.
	request := verifyRequest{Token: probeToken}
	send := func(a attempt) *response { return r.pool.post(ctx, a.node, verifyPath, request, m.timing.shortCall) }
	wait := func(*response) (*response, error) { return nil, errStillPending }
	_, err := m.callNodes(ctx, nodeCall{kind: verifyCall, send: send, wait: wait})
	m.recordSetup(err)
}

// report sends to one node, and to the others if that one has a problem. It returns whether it has settled the
// question of the set-up.
func (r *reporter) report(ctx context.Context) bool {
	m := r.mesh
	first := m.nodes.lastStream.Load()
	var problem string
	for i := range m.nodes.all {
		reply := r.send(ctx, m.nodes.after(first, i), m.timing.shortCall)
		switch {
		case reply.status != http.StatusOK:
			return false
		case reply.Problem == "":
			m.recordSetup(nil)
			return true
		}
		problem = reply.Problem
	}
	err := setupError("%s", printable(problem))
	m.recordSetup(err)
	m.logCallError(err)
	return true
}

func (r *reporter) send(ctx context.Context, n *node, timeout time.Duration) *response {
	status := r.mesh.Status()
	counts := reportCounts{
		Hits:       status.Hits,
		Misses:     status.Misses,
		Stale:      status.Stale,
		MissTime:   status.MissTime.Milliseconds(),
		BlindTime:  status.BlindTime.Milliseconds(),
		Rejections: status.Rejections,
	}

	r.sequence++
	reply := r.pool.post(ctx, n, reportPath, report{
		Process:         r.process,
		Sequence:        r.sequence,
		Package:         "go",
		Version:         version,
		Counts:          counts,
		Acknowledged:    r.acknowledged,
		Cached:          status.Cached,
		CacheBytes:      status.CacheBytes,
		RevocationBytes: status.RevocationBytes,
		Coherent:        status.Coherent,
		Ready:           status.Ready,
		Closing:         r.isClosing,
	}, timeout)

	if reply.status == http.StatusOK {
		r.acknowledged = counts
	}
	if reply.status != http.StatusOK || reply.Problem != "" {
		reply.transport.retire()
	}
	return reply
}

// close sends the last report. It must run after run has returned.
func (r *reporter) close() {
	r.isClosing = true
	if m := r.mesh; m.state.view.Load().table != nil {
		r.send(context.Background(), m.nodes.lastStream.Load(), m.timing.lastReport)
	}
	r.pool.close()
}
