package authmesh

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

// open requests a protected handler with the token "alice".
func open(t *testing.T, verifier Verifier, isHTTP2 bool, handler http.HandlerFunc) io.Reader {
	t.Helper()
	return get(t, isHTTP2, RequireToken(verifier)(handler).ServeHTTP).Body
}

func get(t *testing.T, isHTTP2 bool, handler http.HandlerFunc) *http.Response {
	t.Helper()
	server := httptest.NewUnstartedServer(handler)
	if server.EnableHTTP2 = isHTTP2; isHTTP2 {
		server.StartTLS()
	} else {
		server.Start()
	}
	t.Cleanup(server.Close)
	request, _ := http.NewRequestWithContext(t.Context(), "GET", server.URL, nil)
	request.Header.Set("Authorization", "Bearer alice")
	received, err := server.Client().Do(request)
	expectEqual(t, "error", err, nil)
	t.Cleanup(func() { received.Body.Close() })
	return received
}

func startEvents(w http.ResponseWriter) {
	w.WriteHeader(http.StatusEarlyHints)
	w.Header().Set("Content-Type", "Text/Event-Stream; charset=utf-8")
	w.(http.Flusher).Flush()
}

func expectAbort(t *testing.T, body io.Reader) {
	t.Helper()
	result := make(chan error, 1)
	go func() {
		if _, err := io.Copy(io.Discard, body); err == nil {
			result <- errors.New("the stream has ended normally")
		}
		close(result)
	}()
	expectResult(t, result, nil)
}

type endless struct{}

func (endless) Read(p []byte) (int, error) { return len(p), nil }

func TestARevocationAbortsAnEventStream(t *testing.T) {
	t.Parallel()
	handlers := map[string]func(t *testing.T, w http.ResponseWriter, r *http.Request){
		"waits for an earlier context": func(t *testing.T, w http.ResponseWriter, r *http.Request) {
			ctx, cancel := context.WithCancel(r.Context())
			defer cancel()
			startEvents(w)
			if <-ctx.Done(); context.Cause(ctx) != ErrRevoked {
				t.Error("the cause is", context.Cause(ctx))
			}
		},
		"waits for CloseNotify": func(_ *testing.T, w http.ResponseWriter, _ *http.Request) {
			startEvents(w)
			<-w.(interface{ CloseNotify() <-chan bool }).CloseNotify()
		},
		"copies": func(_ *testing.T, w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", eventStreamType)
			w.(io.ReaderFrom).ReadFrom(endless{})
		},
		"ignores everything": func(t *testing.T, w http.ResponseWriter, _ *http.Request) {
			startEvents(w)
			for ticks := time.Tick(time.Millisecond); t.Context().Err() == nil; <-ticks {
				http.NewResponseController(w).SetWriteDeadline(time.Time{})
				io.WriteString(w, "data: a\n\n")
			}
		},
	}
	for name, handler := range handlers {
		for _, isHTTP2 := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", HTTP/2: ", isHTTP2), func(t *testing.T) {
				node := newNode(t)
				f := followNode(t, node)
				body := open(t, f.Mesh, isHTTP2, func(w http.ResponseWriter, r *http.Request) { handler(t, w, r) })
				f.deliver(node, revocationOf("alice"))
				expectAbort(t, body)
				expectEqual(t, "lookups", f.Status().Hits+f.Status().Misses, 1)
			})
		}
	}
}

type unwrappingWriter struct{ http.ResponseWriter }

func (w unwrappingWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func TestAnEventStreamWithoutChunksIsResetAndOuterMiddlewareCanFlush(t *testing.T) {
	type opaqueWriter struct {
		http.ResponseWriter
		http.Flusher
		http.Hijacker
	}
	for variant := range 8 {
		isTLS, isOpaque, laterWrites := variant&1 != 0, variant&2 != 0, variant&4
		t.Run(fmt.Sprint("TLS: ", isTLS, ", opaque: ", isOpaque, ", writes: ", laterWrites), func(t *testing.T) {
			node := newNode(t)
			f := followNode(t, node)
			protected := RequireToken(f.Mesh)(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Content-Type", eventStreamType)
				w.(http.Flusher).Flush()
				<-r.Context().Done()
				for range laterWrites {
					io.WriteString(w, "data: a\n\n")
				}
			}))
			panicked := make(chan error, 1)
			server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				defer func() {
					err, _ := recover().(error)
					panicked <- err
				}()
				if isOpaque {
					protected.ServeHTTP(opaqueWriter{w, w.(http.Flusher), w.(http.Hijacker)}, r)
				} else {
					protected.ServeHTTP(unwrappingWriter{w}, r)
				}
				w.(http.Flusher).Flush()
			}))
			connection := startAndDial(t, server, isTLS)
			io.WriteString(connection, "GET / HTTP/1.0\r\nAuthorization: Bearer alice\r\n\r\n")
			_, err := connection.Read(make([]byte, 1))
			expectEqual(t, "error", err, nil)
			f.deliver(node, revocationOf("alice"))
			expectAbort(t, connection)
			expectResult(t, panicked, map[bool]error{true: http.ErrAbortHandler}[isOpaque])
		})
	}
}

func startAndDial(t *testing.T, server *httptest.Server, isTLS bool) (connection net.Conn) {
	t.Helper()
	var err error
	if address := server.Listener.Addr().String(); isTLS {
		server.StartTLS()
		connection, err = tls.Dial("tcp", address, server.Client().Transport.(*http.Transport).TLSClientConfig)
	} else {
		server.Start()
		connection, err = net.Dial("tcp", address)
	}
	t.Cleanup(server.Close)
	expectEqual(t, "error", err, nil)
	t.Cleanup(func() { connection.Close() })
	return connection
}

func TestNoEventIsWrittenAfterASignOut(t *testing.T) {
	for _, isBeforeTheHeader := range []bool{false, true} {
		f := followNode(t, newNode(t))
		request, recorder := httptest.NewRequest("GET", "/", nil), httptest.NewRecorder()
		request.Header.Set("Authorization", "Bearer alice")
		RequireToken(f)(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if w.Header().Set("Content-Type", eventStreamType); !isBeforeTheHeader {
				w.WriteHeader(http.StatusOK)
			}
			f.signOut(SignOutRequest{Subject: "alice"})
			fmt.Fprint(w, "data: a\n\n")
			expectEnd(t, r.Context(), ErrRevoked)
			expectEqual(t, "the context prints the token", strings.Contains(fmt.Sprint(r.Context()), "alice"), false)
		})).ServeHTTP(recorder, request)
		expectEqual(t, "body", recorder.Body.String(), "")
	}
}

func TestOnlyARunningEventStreamHasAWatch(t *testing.T) {
	f := followNode(t, newNode(t))
	for contentType, want := range map[string]string{eventStreamType: "1", "text/plain": "0"} {
		body, err := io.ReadAll(open(t, f.Mesh, false, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", contentType)
			w.(http.Flusher).Flush()
			fmt.Fprint(w, f.watchCount())
		}))
		expectEqual(t, "error", err, nil)
		expectEqual(t, "watches during the response", string(body), want)
		expectEqual(t, "watches after it", f.watchCount(), 0)
	}
}

func TestTheWriterKeepsItsOptionalMethods(t *testing.T) {
	f := followNode(t, newNode(t))
	for isHTTP2, want := range map[bool]string{false: "true false <nil>", true: "false true <nil>"} {
		body, _ := io.ReadAll(open(t, f.Mesh, isHTTP2, func(w http.ResponseWriter, _ *http.Request) {
			_, canHijack := w.(http.Hijacker)
			_, canPush := w.(http.Pusher)
			c := http.NewResponseController(w)
			err := errors.Join(c.EnableFullDuplex(), c.SetReadDeadline(time.Time{}), c.Flush())
			w.(io.ReaderFrom).ReadFrom(strings.NewReader(fmt.Sprint(canHijack, canPush, err)))
		}))
		expectEqual(t, "body", string(body), want)
	}
}

func TestAHandlerWithItsOwnWatchHasALimitedTimeForALastEvent(t *testing.T) {
	t.Parallel()
	for _, isStuck := range []bool{false, true} {
		node := newNode(t)
		f := followNode(t, node)
		nested := RequireToken(f)(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			ctx, stop := f.Watch(r.Context(), "alice")
			defer stop()
			startEvents(w)
			<-ctx.Done()
			fmt.Fprint(w, "bye")
			if w.(http.Flusher).Flush(); isStuck {
				<-r.Context().Done()
			}
		}))
		body := open(t, f.Mesh, false, nested.ServeHTTP)
		f.deliver(node, revocationOf("alice"))
		text, err := io.ReadAll(body)
		expectEqual(t, "body", string(text), "bye")
		expectEqual(t, "is aborted", err != nil, isStuck)
	}
}

// A legacyVerifier accepts a token that its mesh rejects.
type legacyVerifier struct{ *Mesh }

func (legacyVerifier) Verify(context.Context, string, ...Option) (Claims, error) {
	return Claims{}, nil
}

func TestATokenThatOnlyAWrapperKnowsKeepsItsStream(t *testing.T) {
	request := httptest.NewRequest("GET", "/", nil)
	request.Header.Set("Authorization", "Bearer legacy key")
	verifier := legacyVerifier{followNode(t, newNode(t)).Mesh}
	RequireToken(verifier)(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", eventStreamType)
		_, err := fmt.Fprint(w, "data: a\n\n")
		expectEqual(t, "error", err, nil)
	})).ServeHTTP(httptest.NewRecorder(), request)
}

func TestAnAbortedStreamNeverLooksComplete(t *testing.T) {
	type opaqueWriter struct {
		http.ResponseWriter
		http.Flusher
	}
	for _, isHTTP2 := range []bool{false, true} {
		f := followNode(t, newNode(t))
		protected := RequireToken(f.Mesh)(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			startEvents(w)
			<-r.Context().Done()
		}))
		received := get(t, isHTTP2, func(w http.ResponseWriter, r *http.Request) {
			protected.ServeHTTP(opaqueWriter{w, w.(http.Flusher)}, r)
		})
		f.Close()
		expectAbort(t, received.Body)
	}
}

func TestResponsesVaryByTheCookie(t *testing.T) {
	f := followNode(t, newNode(t))
	expectEqual(t, "a rejection", serveWith(f.Mesh, "", Cookie("s")).Header().Get("Vary"), "Cookie, Authorization")
	expectEqual(t, "no option", serveWith(f.Mesh, "Authorization: Bearer a").Header().Get("Vary"), "")
	for name, finish := range map[string]func(http.ResponseWriter){
		"returns": func(http.ResponseWriter) {},
		"writes":  func(w http.ResponseWriter) { fmt.Fprint(w, "a") },
		"copies":  func(w http.ResponseWriter) { io.CopyN(w, endless{}, 1) },
		"streams": startEvents,
	} {
		handler := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header()["Vary"] = []string{"X-Cookie", "authorization"}
			finish(w)
		})
		for _, verifier := range []Verifier{f.Mesh, struct{ Verifier }{f}} {
			for _, cookie := range []string{"", "s=alice"} {
				received := get(t, false, func(w http.ResponseWriter, r *http.Request) {
					r.Header = http.Header{"Cookie": {cookie}}
					RequireToken(verifier, Cookie("s"), Optional())(handler).ServeHTTP(w, r)
				})
				expectEqual(t, name, received.Header.Get("Vary"), "X-Cookie, authorization, Cookie")
			}
		}
	}
}
