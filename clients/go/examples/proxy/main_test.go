package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"testing"
	"time"

	"authmesh.invalid/authmesh/authmeshtest"
)

func TestARevocationClosesBothSides(t *testing.T) {
	const patience = 30 * time.Second
	const upgrade = "Connection: Upgrade\r\nUpgrade: websocket"
	for name, test := range map[string]struct{ request, response string }{
		"WebSocket": {upgrade + "\r\nSec-WebSocket-Protocol: bearer, ", "101 Switching Protocols\r\n" + upgrade},
		"events":    {"Authorization: Bearer ", "200 OK\r\nContent-Type: text/event-stream"},
		"download":  {"Authorization: Bearer ", "200 OK\r\nContent-Type: text/csv"},
	} {
		t.Run(name, func(t *testing.T) {
			upstreamEnd := make(chan error, 1)
			upstream := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				connection, _, _ := http.NewResponseController(w).Hijack()
				defer connection.Close()
				connection.SetDeadline(time.Now().Add(patience))
				fmt.Fprintf(connection, "HTTP/1.1 %s\r\n\r\n%s\n", test.response, r.Header.Get("Authorization"))
				_, err := io.ReadAll(connection)
				upstreamEnd <- err
			}))
			defer upstream.Close()
			mesh := new(authmeshtest.Mesh)
			target, _ := url.Parse(upstream.URL)
			proxy := httptest.NewServer(newProxy(mesh, target))
			defer proxy.Close()

			client, err := net.Dial("tcp", proxy.Listener.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			defer client.Close()
			client.SetDeadline(time.Now().Add(patience))
			token := mesh.Issue(nil)
			fmt.Fprintf(client, "GET / HTTP/1.1\r\nHost: proxy\r\n%s%s\r\n\r\n", test.request, token)
			for lines := bufio.NewScanner(client); lines.Text() != "Bearer "+token; {
				if !lines.Scan() {
					t.Fatal("the upstream's data has not arrived:", lines.Err())
				}
			}
			mesh.RevokeToken(token)
			if _, err := io.ReadAll(client); errors.Is(errors.Join(err, <-upstreamEnd), os.ErrDeadlineExceeded) {
				t.Error("a connection has stayed open")
			}
		})
	}
}
