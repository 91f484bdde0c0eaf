package authmesh

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
)

const (
	logInterval = 250 * time.Millisecond
	// reminderInterval is the pause between equal warnings, and newCauseInterval the pause before a new cause.
	reminderInterval = time.Minute
	newCauseInterval = 5 * time.Second
	// The first load is not worth a warning unless it fails or takes longer than startupGrace.
	startupGrace = 10 * time.Second
)

// A logger writes the log. Its warnings come at a rate that neither an outage nor a client can raise.
type logger struct {
	target *slog.Logger
	state  *state
	// isDebugging saves each hit the call to the service's handler, which may take a lock.
	isDebugging atomic.Bool

	// blindCause is the cause in the last warning about the stream, unless the mesh has recovered since.
	blindCause    string
	blindWarnedAt instant

	mu       sync.Mutex
	warnedAt map[string]instant
}

func newLogger(target *slog.Logger, state *state) *logger {
	l := &logger{target: target, state: state, warnedAt: map[string]instant{}}
	l.readLevel()
	return l
}

func (l *logger) readLevel() {
	l.isDebugging.Store(l.log().Enabled(context.Background(), slog.LevelDebug))
}

// log looks up the default each time, because a service may set it after it has called Follow.
func (l *logger) log() *slog.Logger {
	return cmp.Or(l.target, slog.Default())
}

// warn logs a message at most once in reminderInterval. The message must be one of a fixed set.
func (l *logger) warn(message string, args ...any) {
	now := l.state.now()
	l.mu.Lock()
	last, hasWarned := l.warnedAt[message]
	isDue := !hasWarned || now.since(last) >= reminderInterval
	if isDue {
		l.warnedAt[message] = now
	}
	l.mu.Unlock()
	if isDue {
		l.log().Warn(message, args...)
	}
}

func (l *logger) logState() {
	l.readLevel()
	view, now := l.state.view.Load(), l.state.now()
	blindTime, isBlind := view.blindTime(now)
	if !isBlind {
		if l.blindCause != "" {
			l.log().Info("authmesh: revocations are complete again")
		}
		l.blindCause = ""
		return
	}
	cause, hasFailed := l.state.cause()
	if view.table == nil && !hasFailed && blindTime < startupGrace {
		return
	}
	interval := newCauseInterval
	if cause == l.blindCause {
		interval = reminderInterval
	}
	if l.blindCause == "" || now.since(l.blindWarnedAt) >= interval {
		l.blindCause, l.blindWarnedAt = cause, now
		l.log().Warn("authmesh: revocations may be missing", "cause", cause, "blind_for", blindTime.Round(time.Second))
	}
}
