// Protects a Go service. The middleware calls authmesh to verify each request, as a reverse proxy would.
// The authmesh test suite runs this file.
package main

import (
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"
)

var verifyURL = "http://127.0.0.1:8400/verify"

var authmesh = &http.Client{
	Timeout: 15 * time.Second, // authmesh responds within server.request_timeout, which is 10 s by default
	// The default transport keeps only two idle connections, so most concurrent requests would open a new one.
	Transport: &http.Transport{MaxIdleConnsPerHost: 256, IdleConnTimeout: time.Minute},
	// The 200 of a redirect's target must not count as a verdict.
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

// The lists have header names in the form that normalize returns.
var (
	// The client's headers that authmesh reads.
	inputHeaders = []string{
		"authorization", "cookie", "dpop", "sec-websocket-protocol", "traceparent", "tracestate", "user-agent",
	}
	// Routers and frameworks let these headers replace the method.
	methodOverrides = []string{"x-http-method-override", "x-http-method", "x-method-override"}
	// With these headers, a handler could act on another request than the one that authmesh checked.
	requestDescriptions = []string{
		"forwarded", "x-forwarded-method", "x-forwarded-uri", "x-forwarded-host", "x-forwarded-proto",
		"x-original-method", "x-original-uri", "x-original-url", "x-rewrite-url",
	}
)

// isIdentity reports whether handlers trust a header. If you give an identity header a name that does not start with
// X-Auth-, add that name here.
func isIdentity(normalizedName string) bool {
	return strings.HasPrefix(normalizedName, "x-auth-")
}

// protect calls the next handler only if authmesh accepts the request. Handlers read the user's ID from X-Auth-Subject.
func protect(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r = r.Clone(r.Context())
		removeUntrustedHeaders(r.Header)
		status, headers, err := verify(r)
		if err != nil {
			log.Print("authmesh: ", err)
			// Not 401, because clients discard their token after a 401.
			w.Header().Set("Retry-After", "1")
			http.Error(w, "the token could not be checked", http.StatusServiceUnavailable)
			return
		}
		copyHeaders(w.Header(), headers, "DPoP-Nonce")
		if status != http.StatusOK {
			copyHeaders(w.Header(), headers, "WWW-Authenticate", "Retry-After", "Cache-Control")
			http.Error(w, http.StatusText(status), status)
			return
		}
		for name, values := range headers {
			if isIdentity(normalize(name)) {
				r.Header[name] = values
			}
		}
		next.ServeHTTP(w, r)
	})
}

// verify describes the request to authmesh, and returns the status and headers of the response.
func verify(r *http.Request) (int, http.Header, error) {
	request, err := http.NewRequestWithContext(r.Context(), http.MethodGet, verifyURL, nil)
	if err != nil {
		return 0, nil, err
	}
	copyHeaders(request.Header, r.Header, inputHeaders...)
	copyHeaders(request.Header, r.Header, methodOverrides...)
	// Routes name the path that the client requested. http.StripPrefix changes r.URL, but not r.RequestURI.
	uri := r.RequestURI
	if !strings.HasPrefix(uri, "/") {
		// A client may send a whole URL in the request line.
		target, err := url.Parse(uri)
		if err != nil || uri == "" {
			target = r.URL
		}
		uri = target.RequestURI()
	}
	// If a load balancer terminates TLS for this service, always use "https".
	scheme := "http"
	if r.TLS != nil {
		scheme = "https"
	}
	request.Header.Set("X-Forwarded-Method", r.Method)
	request.Header.Set("X-Forwarded-Uri", uri)
	request.Header.Set("X-Forwarded-Host", r.Host)
	request.Header.Set("X-Forwarded-Proto", scheme)
	if address, _, err := net.SplitHostPort(r.RemoteAddr); err == nil {
		request.Header.Set("X-Forwarded-For", address) // used only in the authmesh log
	}
	response, err := authmesh.Do(request)
	if err != nil {
		return 0, nil, err
	}
	defer response.Body.Close()
	// The connection returns to the pool only after the whole body is read.
	_, err = io.Copy(io.Discard, response.Body)
	return response.StatusCode, response.Header, err
}

func removeUntrustedHeaders(headers http.Header) {
	for name := range headers {
		normalized := normalize(name)
		// authmesh sees a method override only in its standard spelling.
		isHiddenOverride := contains(methodOverrides, normalized) && !strings.EqualFold(name, normalized)
		if isIdentity(normalized) || contains(requestDescriptions, normalized) || isHiddenOverride {
			delete(headers, name)
		}
	}
}

var punctuation = regexp.MustCompile("[^a-z0-9-]")

// normalize maps X-Auth_Subject and x.auth.subject to one name, as many frameworks do.
func normalize(name string) string {
	return punctuation.ReplaceAllLiteralString(strings.ToLower(name), "-")
}

func copyHeaders(to, from http.Header, names ...string) {
	for _, name := range names {
		for _, value := range from.Values(name) {
			to.Add(name, value)
		}
	}
}

func contains(names []string, name string) bool {
	for _, candidate := range names {
		if candidate == name {
			return true
		}
	}
	return false
}

func main() {
	http.HandleFunc("/orders", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, "orders of", r.Header.Get("X-Auth-Subject"))
	})
	log.Fatal(http.ListenAndServe("127.0.0.1:3000", protect(http.DefaultServeMux)))
}
