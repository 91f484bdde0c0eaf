// Command example is an account service: sign-up with an email link, sign-in, refresh with rotation, password reset,
// API keys, and deletion of an account. It takes forms, responds with JSON, and prints emails instead of sending them.
//
// It needs a node with token records and the follower orders-api (docs/token-records.md), and these variables:
//
//	AUTHMESH_URL     the node's server.listen, such as http://127.0.0.1:8400
//	AUTHMESH_SECRET  the output of "authmesh client-secret orders-api --follower"
//	TOKENS_URL       the node's tokens.listen, such as http://127.0.0.1:8450
//	TOKENS_KEY       an API key with the scopes tokens:issue, tokens:read and tokens:end
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"os"
	"strings"

	"authmesh.invalid/authmesh"
	"authmesh.invalid/authmesh/records"
)

func main() {
	mesh, err := authmesh.Follow(authmesh.Config{
		Nodes:  strings.Split(os.Getenv("AUTHMESH_URL"), ","),
		Client: "orders-api",
		Secret: os.Getenv("AUTHMESH_SECRET"),
	})
	if err != nil {
		log.Fatal(err)
	}
	tokens, err := records.New(records.Config{
		Nodes:  strings.Split(os.Getenv("TOKENS_URL"), ","),
		APIKey: os.Getenv("TOKENS_KEY"),
	})
	if err != nil {
		log.Fatal(err)
	}
	service := newService(tokens, mesh, &userStore{iterations: 600_000}, func(to, link string) { fmt.Println(to, link) })
	log.Fatal(http.ListenAndServe("127.0.0.1:"+cmp.Or(os.Getenv("PORT"), "3000"), service))
}

type (
	mailer  func(to, link string)
	input   struct{ Caller, Session, ID, Email, Password, Token, Label string }
	handler func(context.Context, input) (any, error)
)

func (h handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	claims, _ := authmesh.FromContext(r.Context())
	form := r.PostFormValue
	in := input{
		claims.Subject(), claims.GetString("sid"), r.PathValue("id"),
		form("email"), form("password"), form("token"), form("label"),
	}
	// A user who disconnects must not leave a reset half done.
	result, err := h(context.WithoutCancel(r.Context()), in)
	if err != nil {
		log.Printf("%s: %v", r.Pattern, err)
		w.WriteHeader(records.HTTPStatus(err))
		return
	}
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(result)
}
