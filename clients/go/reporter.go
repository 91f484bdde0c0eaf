package authmesh

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"
)

const (
	reportInterval = 250 * time.Millisecond
	// reminderInterval is the pause between equal warnings, and newCauseInterval the pause before a new cause.
	reminderInterval = time.Minute
	newCauseInterval = 5 * time.Second
	// The first load is not worth a warning unless it fails or takes longer than startupGrace.
	startupGrace = 10 * time.Second
)

// A reporter writes the log, at a rate that neither an outage nor a client can raise.
type reporter struct {
	logger *slog.Logger
	state  *state

	// blindCause is the cause in the last warning about the stream, unless the mesh has recovered since.
	blindCause    string
	blindWarnedAt instant

	mu       sync.Mutex
	warnedAt map[string]instant
}

func newReporter(logger *slog.Logger, state *state) *reporter {
	return &reporter{logger: logger, state: state, warnedAt: map[string]instant{}}
}

// log looks up the default each time, because a service may set it after it has called Follow.
func (r *reporter) log() *slog.Logger {
	return cmp.Or(r.logger, slog.Default())
}

// warn logs a message at most once in reminderInterval. The message must be one of a fixed set.
func (r *reporter) warn(message string, args ...any) {
	now := r.state.now()
	r.mu.Lock()
	last, hasWarned := r.warnedAt[message]
	isDue := !hasWarned || now.since(last) >= reminderInterval
	if isDue {
		r.warnedAt[message] = now
	}
	r.mu.Unlock()
	if isDue {
		r.log().Warn(message, args...)
	}
}

// run polls the state, because no event announces the end of a lease.
func (r *reporter) run(ctx context.Context) {
	ticker := time.NewTicker(reportInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			r.reportState()
		}
	}
}

func (r *reporter) reportState() {
	view, now := r.state.view.Load(), r.state.now()
	blindTime := view.blindTime(now)
	if blindTime < 0 {
		if r.blindCause != "" {
			r.log().Info("authmesh: revocations are complete again")
		}
		r.blindCause = ""
		return
	}
	cause, hasFailed := r.state.cause()
	if view.table == nil && !hasFailed && blindTime < startupGrace {
		return
	}
	interval := newCauseInterval
	if cause == r.blindCause {
		interval = reminderInterval
	}
	if r.blindCause == "" || now.since(r.blindWarnedAt) >= interval {
		r.blindCause, r.blindWarnedAt = cause, now
		r.log().Warn("authmesh: revocations may be missing", "cause", cause, "blind_for", blindTime.Round(time.Second))
	}
}
