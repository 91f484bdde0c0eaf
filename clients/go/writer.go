package authmesh

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"time"
)

const (
	eventStreamType = "text/event-stream"
	// farewellTime is for how long a stream is left to a handler that also watches the token.
	farewellTime = 2 * time.Second
)

// A responseWriter watches the request's token once the response turns out to be an event stream. It also
// restores the Vary header. The ctx of an anonymous request has no verdict.
type responseWriter struct {
	http.ResponseWriter
	ctx requestContext
	// guard is nil once the header has been written.
	guard   *guard
	request *http.Request
	stream  *eventStream
}

type eventStream struct {
	watch     context.Context
	isAborted atomic.Bool
	isCut     bool
	// release returns when no other goroutine uses the response any more.
	release func()
}

// Handlers test for these methods, so a wrapper has them only if the original does.
type (
	hijackingWriter struct{ *responseWriter }
	pushingWriter   struct{ *responseWriter }
)

func (w *responseWriter) serve(r *http.Request, next http.Handler) {
	w.request = r
	w.runHandler(r, next)
	w.restoreVary()
	isAborted := w.stream != nil && w.stream.isAborted.Load()
	// Without a server, as in a unit test, nothing would recover from the panic.
	if isAborted && !w.cut() && w.ctx.Value(http.ServerContextKey) != nil {
		w.hijackIfUnchunked()
		panic(http.ErrAbortHandler)
	}
}

func (w *responseWriter) runHandler(r *http.Request, next http.Handler) {
	defer w.finish()
	next.ServeHTTP(w.withOptionalMethods(), r)
}

func (w *responseWriter) withOptionalMethods() http.ResponseWriter {
	switch w.ResponseWriter.(type) {
	case http.Hijacker:
		return hijackingWriter{w}
	case http.Pusher:
		return pushingWriter{w}
	}
	return w
}

func (w hijackingWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	return w.ResponseWriter.(http.Hijacker).Hijack()
}

func (w pushingWriter) Push(target string, options *http.PushOptions) error {
	return w.ResponseWriter.(http.Pusher).Push(target, options)
}

// CloseNotify is obsolete, but Gin needs it for its streams.
func (w *responseWriter) CloseNotify() <-chan bool {
	closed := make(chan bool, 1)
	context.AfterFunc(&w.ctx, func() { closed <- true })
	return closed
}

// Unwrap is for [http.ResponseController].
func (w *responseWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *responseWriter) WriteHeader(status int) {
	if status >= http.StatusOK {
		w.inspectHeader()
	}
	w.ResponseWriter.WriteHeader(status)
}

func (w *responseWriter) Write(p []byte) (int, error) {
	if err := w.beforeWrite(); err != nil {
		return 0, err
	}
	return w.ResponseWriter.Write(p)
}

func (w *responseWriter) WriteString(s string) (int, error) {
	if err := w.beforeWrite(); err != nil {
		return 0, err
	}
	return io.WriteString(w.ResponseWriter, s)
}

func (w *responseWriter) ReadFrom(source io.Reader) (int64, error) {
	// An empty source writes no header, so this only looks at it.
	if original, ok := w.ResponseWriter.(io.ReaderFrom); ok && w.stream == nil && !isEventStream(w.Header()) {
		w.restoreVary()
		return original.ReadFrom(source)
	}
	return io.Copy(struct{ io.Writer }{w}, source)
}

func (w *responseWriter) Flush() { w.FlushError() }

func (w *responseWriter) FlushError() error {
	if err := w.beforeWrite(); err != nil {
		return err
	}
	return http.NewResponseController(w.ResponseWriter).Flush()
}

func isEventStream(header http.Header) bool {
	values := header["Content-Type"]
	const length = len(eventStreamType)
	return len(values) > 0 && len(values[0]) >= length && strings.EqualFold(values[0][:length], eventStreamType)
}

func (w *responseWriter) restoreVary() {
	if w.guard != nil && w.guard.policy.Cookie != nil {
		varyByCredentials(w.Header())
	}
}

func (w *responseWriter) inspectHeader() {
	w.restoreVary()
	if w.guard != nil && isEventStream(w.Header()) && w.guard.canWatch && w.ctx.verdict != nil {
		w.startWatch()
	}
	w.guard = nil
}

func (w *responseWriter) startWatch() {
	// A handler may go on writing after the request's context has ended.
	ctx := context.WithoutCancel(w.ctx.Context)
	watch, stopWatch := w.guard.authority.watch(ctx, w.ctx.token, w.ctx.verdict, w.guard.streamGrace(w.request.Method))
	aborted := make(chan struct{})
	released := make(chan struct{})
	w.stream = &eventStream{watch: watch}

	stopAbort := context.AfterFunc(watch, func() {
		defer close(aborted)
		if w.ctx.hasOwnWatch.Load() {
			select {
			case <-released:
				return
			case <-time.After(farewellTime):
			}
		}
		w.stream.isAborted.Store(true)
		w.ctx.cancellable().cancel(context.Cause(watch))
		w.failConnection()
	})

	w.stream.release = func() {
		close(released)
		if !stopAbort() {
			<-aborted
		}
		stopWatch()
	}
}

func (w *responseWriter) beforeWrite() error {
	if w.inspectHeader(); w.stream == nil || w.stream.watch.Err() == nil {
		return nil
	}
	if w.ctx.hasOwnWatch.Load() && !w.stream.isAborted.Load() {
		return nil
	}
	w.stream.isAborted.Store(true)
	w.cut()
	return context.Cause(w.stream.watch)
}

// finish runs when the handler has returned.
func (w *responseWriter) finish() {
	if w.stream != nil {
		w.stream.release()
	}
}
