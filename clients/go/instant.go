package authmesh

import "time"

// maxSpan bounds the durations that a node sends, so that adding one to an instant cannot overflow.
const maxSpan = 100 * 365 * 24 * time.Hour

var processStart = time.Now()

// An instant is a time on two clocks, because the monotonic clock can stop while a machine sleeps, and the wall clock
// can jump. A [time.Time] has both readings too, but compares only one.
type instant struct {
	monotonic, wall time.Duration
}

func systemNow() instant {
	now := time.Now()
	return instant{monotonic: now.Sub(processStart), wall: time.Duration(now.UnixNano())}
}

func (i instant) add(d time.Duration) instant {
	return instant{monotonic: i.monotonic + d, wall: i.wall + d}
}

// since returns the time from earlier to i, on the clock that shows more. It is negative only if it is on both.
func (i instant) since(earlier instant) time.Duration {
	return max(i.monotonic-earlier.monotonic, i.wall-earlier.wall)
}

func (i instant) before(other instant) bool {
	return i.since(other) < 0
}

func (i instant) time() time.Time {
	return time.Unix(0, int64(i.wall))
}

func fromMilliseconds(ms float64) time.Duration {
	return time.Duration(min(max(ms, 0)*float64(time.Millisecond), float64(maxSpan)))
}
