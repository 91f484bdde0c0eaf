package authmesh

// This file ends a response so that its client sees an error. In HTTP/1.0, nginx's default, an orderly close marks the
// end of a complete body, so the connection must be reset.

import (
	"crypto/tls"
	"io"
	"net/http"
	"time"
)

// lastFlushTimeout limits the wait for a slow client before a reset.
const lastFlushTimeout = time.Second

// cut fails if an outer middleware hides the connection. It must not run beside a write.
func (w *responseWriter) cut() (isCut bool) {
	if !w.stream.isCut && !w.request.ProtoAtLeast(1, 1) {
		w.stream.isCut = resetWithoutHijacking(w.ResponseWriter)
	}
	// The handler may ignore all errors, and the server closes an HTTP/1 connection only when it sees writes fail.
	// In TLS, the lost record also invalidates the message that marks an orderly close.
	if w.failConnection() {
		w.stream.isCut = true
		io.WriteString(w.ResponseWriter, ":")
		http.NewResponseController(w.ResponseWriter).Flush()
	}
	return w.stream.isCut
}

// failConnection also ends a write that waits for a slow client.
func (w *responseWriter) failConnection() (hasFailed bool) {
	return http.NewResponseController(w.ResponseWriter).SetWriteDeadline(time.Unix(1, 0)) == nil
}

// resetWithoutHijacking leaves the response usable for outer middleware. After Hijack, Flush would panic.
func resetWithoutHijacking(w http.ResponseWriter) (isReset bool) {
	if wrapper, ok := w.(interface{ Unwrap() http.ResponseWriter }); ok {
		return resetWithoutHijacking(wrapper.Unwrap())
	}
	controller := http.NewResponseController(w)
	original, ok := w.(io.ReaderFrom)
	if !ok || controller.SetWriteDeadline(time.Now().Add(lastFlushTimeout)) != nil {
		return false
	}
	// Once the header is sent, the server copies an unchunked body straight to the TCP connection.
	controller.Flush()
	var source resettingReader
	original.ReadFrom(&source)
	return source.hasReset
}

// A resettingReader is empty, and resets the connection that it is copied to.
type resettingReader struct{ hasReset bool }

func (*resettingReader) Read([]byte) (int, error) { return 0, io.EOF }

func (r *resettingReader) WriteTo(destination io.Writer) (int64, error) {
	r.hasReset = resetTCP(destination)
	return 0, nil
}

func resetTCP(connection io.Writer) (isTCP bool) {
	tcp, isTCP := connection.(interface {
		io.Closer
		SetLinger(seconds int) error
	})
	if isTCP {
		tcp.SetLinger(0)
		tcp.Close()
	}
	return isTCP
}

// hijackIfUnchunked is the last resort. The caller must then panic, so that outer middleware does not go on.
func (w *responseWriter) hijackIfUnchunked() {
	if w.request.ProtoAtLeast(1, 1) {
		return
	}
	connection, _, err := http.NewResponseController(w.ResponseWriter).Hijack()
	if err != nil {
		return
	}
	if secured, ok := connection.(*tls.Conn); ok {
		connection = secured.NetConn()
	}
	if !resetTCP(connection) {
		connection.Close()
	}
}
