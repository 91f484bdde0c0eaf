package authmesh_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"time"

	"authmesh.invalid/authmesh"
	"authmesh.invalid/authmesh/authmeshtest"
)

// This example needs a node. The others use the fake, which has the same methods as a [authmesh.Mesh].
func ExampleFollow() {
	mesh, err := authmesh.Follow(authmesh.Config{
		Nodes:     []string{"http://127.0.0.1:8400"},
		Client:    "orders-api",
		Secret:    os.Getenv("AUTHMESH_SECRET"),
		WhenBlind: authmesh.ServeFor(5 * time.Minute),
	})
	if err != nil {
		log.Fatal(err)
	}
	defer mesh.Close()
	http.HandleFunc("GET /ready", func(w http.ResponseWriter, _ *http.Request) {
		if status := mesh.Status(); !status.Ready {
			http.Error(w, cmp.Or(status.SetupError, status.Cause), http.StatusServiceUnavailable)
		}
	})
	log.Print(http.ListenAndServe("127.0.0.1:3000", nil))
}

func ExampleRequireToken() {
	mesh := new(authmeshtest.Mesh)
	forRefunds := authmesh.RequireToken(mesh, authmesh.Scopes("refunds"))
	handler := forRefunds(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		claims, _ := authmesh.FromContext(r.Context())
		fmt.Fprint(w, "refunds of ", claims.Subject())
	}))

	for _, scope := range []string{"read refunds", "read"} {
		request, response := httptest.NewRequest("GET", "/refunds", nil), httptest.NewRecorder()
		request.Header.Set("Authorization", "Bearer "+mesh.Issue(map[string]any{"sub": "alice", "scope": scope}))
		handler.ServeHTTP(response, request)
		fmt.Println(response.Code, response.Body)
	}
	// Output:
	// 200 refunds of alice
	// 403 {"error":"insufficient_scope","error_description":"the token lacks a required scope"}
}

func ExampleMesh_SignOutUser() {
	mesh := new(authmeshtest.Mesh)
	handler := authmesh.RequireToken(mesh)(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		claims, _ := authmesh.FromContext(r.Context())
		if _, err := mesh.SignOutUser(r.Context(), claims, "signed out"); err != nil {
			http.Error(w, "the sign-out failed", http.StatusServiceUnavailable)
		}
	}))

	request := httptest.NewRequest("POST", "/sign-out", nil)
	request.Header.Set("Authorization", "Bearer "+mesh.Issue(map[string]any{"sub": "alice"}))
	for range 2 {
		response := httptest.NewRecorder()
		handler.ServeHTTP(response, request)
		fmt.Println(response.Code)
	}
	// Output:
	// 200
	// 401
}

func ExampleMesh_SignOut() {
	ctx, mesh := context.Background(), new(authmeshtest.Mesh)
	token := mesh.Issue(map[string]any{"sub": "alice"})

	_, err := mesh.SignOut(ctx, authmesh.SignOutRequest{Subject: "alice", Why: "password changed"})
	if err != nil {
		log.Fatal(err)
	}
	_, err = mesh.Verify(ctx, token)
	fmt.Println(errors.Is(err, authmesh.ErrRevoked), authmesh.ReasonOf(err).HTTPStatus())
	// Output: true 401
}

func ExampleMesh_Watch() {
	mesh := new(authmeshtest.Mesh)
	ctx, stop := mesh.Watch(context.Background(), mesh.Issue(map[string]any{"sub": "alice"}))
	defer stop()

	mesh.Revoke("sub", "alice")
	<-ctx.Done()
	fmt.Println(context.Cause(ctx))
	// Output: the token is revoked
}

func ExampleClaims_Decode() {
	mesh := new(authmeshtest.Mesh)
	claims, err := mesh.Verify(context.Background(), mesh.Issue(map[string]any{"roles": []string{"admin", "billing"}}))
	if err != nil {
		log.Fatal(err)
	}

	var user struct {
		Roles []string `json:"roles"`
	}
	if err := claims.Decode(&user); err != nil {
		log.Fatal(err)
	}
	fmt.Println(user.Roles)
	// Output: [admin billing]
}
