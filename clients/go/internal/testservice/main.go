// Testservice is the service on which the behaviour tests of all packages run.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"authmesh.invalid/authmesh"
)

func main() {
	mesh, err := authmesh.Follow(authmesh.Config{
		Nodes:  strings.Split(os.Getenv("AUTHMESH_URL"), ","),
		Client: os.Getenv("AUTHMESH_CLIENT"),
		Secret: os.Getenv("AUTHMESH_SECRET"),
		TLS:    tlsConfig(os.Getenv("AUTHMESH_CA_FILE")),
	})
	if err != nil {
		log.Fatal(err)
	}
	mux := http.NewServeMux()
	protect := func(pattern string, handler http.HandlerFunc, options ...authmesh.Option) {
		mux.Handle(pattern, authmesh.RequireToken(mesh, options...)(handler))
	}
	protect("GET /orders", sendClaims)
	protect("GET /refunds", sendClaims, authmesh.Scopes("refunds"))
	protect("GET /deny", sendClaims, authmesh.WhenBlind(authmesh.Deny()))
	protect("GET /fresh", sendClaims, authmesh.MaxAge(0))
	protect("GET /role", sendClaims, authmesh.RolesAny("admin"))
	protect("GET /tenant", sendClaims, authmesh.ClaimAny("tenant", "acme"))
	protect("GET /optional", func(w http.ResponseWriter, r *http.Request) {
		claims, _ := authmesh.FromContext(r.Context())
		sendJSON(w, http.StatusOK, map[string]any{"sub": claims.Get("sub")})
	}, authmesh.Optional())
	protect("GET /events", sendEvents)
	protect("GET /stream", func(w http.ResponseWriter, r *http.Request) {
		ctx, stop := mesh.Watch(r.Context(), authmesh.TokenFromContext(r.Context()))
		defer stop()
		fmt.Fprintln(w, "open")
		if http.NewResponseController(w).Flush() == nil {
			<-ctx.Done()
			fmt.Fprintln(w, "closed")
		}
	})
	mux.HandleFunc("POST /sign-out", func(w http.ResponseWriter, r *http.Request) {
		var request authmesh.SignOutRequest
		var receipt authmesh.Receipt
		err := json.NewDecoder(r.Body).Decode(&request)
		if err == nil {
			receipt, err = mesh.SignOut(r.Context(), request)
		}
		if err != nil {
			sendJSON(w, http.StatusBadGateway, map[string]string{"error": err.Error()})
			return
		}
		sendJSON(w, http.StatusOK, map[string]any{"state": receipt.State, "receipt": receipt.Raw})
	})
	mux.Handle("POST /sign-out/user", signOutCaller(mesh.SignOutUser))
	mux.Handle("POST /sign-out/session", signOutCaller(mesh.SignOutSession))
	mux.HandleFunc("GET /status", func(w http.ResponseWriter, _ *http.Request) {
		sendJSON(w, http.StatusOK, struct {
			PID int `json:"pid"`
			authmesh.Status
		}{os.Getpid(), mesh.Status()})
	})

	pid := strconv.Itoa(os.Getpid())
	withPID := func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Pid", pid)
		mux.ServeHTTP(w, r)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	go func() { log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), http.HandlerFunc(withPID))) }()
	<-ctx.Done()
	mesh.Close()
}

func signOutCaller(call func(context.Context, authmesh.Claims, string) (authmesh.Receipt, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var claims authmesh.Claims
		if err := json.NewDecoder(r.Body).Decode(&claims); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		receipt, err := call(r.Context(), claims, "a test")
		var failure *authmesh.SignOutError
		if !errors.As(err, &failure) {
			sendJSON(w, http.StatusOK, map[string]any{"succeeded": receipt.Succeeded})
			return
		}
		body := map[string]any{"error": err.Error(), "retryable": failure.Retryable}
		if failure.Receipt != nil {
			body["succeeded"] = failure.Receipt.Succeeded
		}
		sendJSON(w, http.StatusBadGateway, body)
	}
}

func sendClaims(w http.ResponseWriter, r *http.Request) {
	claims, _ := authmesh.FromContext(r.Context())
	sendJSON(w, http.StatusOK, claims)
}

func sendEvents(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/event-stream")
	for {
		fmt.Fprint(w, ": tick\n\n")
		w.(http.Flusher).Flush()
		select {
		case <-r.Context().Done():
			return
		case <-time.After(200 * time.Millisecond):
		}
	}
}

func sendJSON(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	if err := json.NewEncoder(w).Encode(body); err != nil {
		log.Print(err)
	}
}

func tlsConfig(caFile string) *tls.Config {
	if caFile == "" {
		return nil
	}
	pem, err := os.ReadFile(caFile)
	if err != nil {
		log.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(pem)
	return &tls.Config{RootCAs: roots}
}
