// Proxy is a reverse proxy that ends every request when its token is revoked, including WebSockets and streams.
package main

import (
	"cmp"
	"context"
	"log"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"strings"

	"authmesh.invalid/authmesh"
)

// A Mesh is an [authmesh.Mesh] or its fake.
type Mesh interface {
	authmesh.Verifier
	Watch(ctx context.Context, token string, options ...authmesh.Option) (context.Context, context.CancelFunc)
}

func newProxy(mesh Mesh, upstream *url.URL) http.Handler {
	proxy := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(upstream)
		r.SetXForwarded()
		// A browser's WebSocket has its token in another header.
		r.Out.Header.Set("Authorization", "Bearer "+authmesh.TokenFromContext(r.In.Context()))
	}}
	authenticate := authmesh.RequireToken(mesh, authmesh.WebSocketSubprotocol())
	return authenticate(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// When this context ends, the proxy closes both connections.
		ctx, stop := mesh.Watch(r.Context(), authmesh.TokenFromContext(r.Context()))
		defer stop()
		proxy.ServeHTTP(w, r.WithContext(ctx))
	}))
}

func main() {
	upstream, err := url.Parse(os.Getenv("UPSTREAM_URL"))
	if err != nil || upstream.Host == "" {
		log.Fatal("set UPSTREAM_URL to an address like http://127.0.0.1:8080")
	}
	mesh, err := authmesh.Follow(authmesh.Config{
		Nodes:  strings.Split(os.Getenv("AUTHMESH_URL"), ","),
		Client: os.Getenv("AUTHMESH_CLIENT"),
		Secret: os.Getenv("AUTHMESH_SECRET"),
	})
	if err != nil {
		log.Fatal(err)
	}
	log.Fatal(http.ListenAndServe("127.0.0.1:"+cmp.Or(os.Getenv("PORT"), "3000"), newProxy(mesh, upstream)))
}
