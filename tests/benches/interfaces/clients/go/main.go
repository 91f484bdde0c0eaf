// Times calls of the client library for Go. See ../mod.rs.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"time"

	"authmesh.invalid/authmesh"
	"authmesh.invalid/authmesh/cache"
	"authmesh.invalid/authmesh/records"
)

const audience = "orders-api"

type call struct {
	Action, Issuer, Namespace, Owner, Payload string
	Items                                     []string
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	env, ctx := os.Getenv, context.Background()
	mesh := must(authmesh.Follow(authmesh.Config{Nodes: []string{env("NODE")}, Client: audience, Secret: env("SECRET")}))
	caches := must(cache.New(cache.Config{Nodes: []string{env("CACHE_API")}, Token: env("CACHE_TOKEN")}))
	tokens := must(records.New(records.Config{Nodes: []string{env("TOKEN_API")}, APIKey: env("SERVICE_KEY")}))
	options := cache.Options{TTL: time.Hour}

	for input := json.NewDecoder(os.Stdin); input.More(); {
		var c call
		check(input.Decode(&c))
		item, values := c.Items[0], cache.NewNamespace[string](caches, c.Namespace)
		load := func(context.Context) (string, cache.Options, error) { return c.Payload, options, nil }
		session := authmesh.SignOutRequest{Issuer: c.Issuer, Session: item, TokensOnly: true}
		action := map[string]func(){
			"Verify":         func() { must(mesh.Verify(ctx, item)) },
			"RevokeSession":  func() { must(mesh.SignOut(ctx, session)) },
			"SignOut":        func() { must(mesh.SignOut(ctx, authmesh.SignOutRequest{Issuer: c.Issuer, Subject: c.Owner})) },
			"Get":            func() { _, _, err := values.Get(ctx, item); check(err) },
			"Load":           func() { must(values.GetOrLoad(ctx, item, load)) },
			"Put":            func() { check(values.Set(ctx, item, c.Payload, options)) },
			"PutIfAbsent":    func() { must(values.SetIfAbsent(ctx, item, c.Payload, options)) },
			"Delete":         func() { check(values.Delete(ctx, item)) },
			"InvalidateTags": func() { check(values.DeleteTagged(ctx, c.Items...)) },
			"Clear":          func() { check(values.Clear(ctx)) },
			"Increment":      func() { must(values.Increment(ctx, item, 1, time.Minute)) },
			"Create":         func() { must(tokens.CreateAPIKey(ctx, records.APIKey{Owner: c.Owner, Label: c.Payload})) },
			"Refresh":        func() { must(tokens.Refresh(ctx, item, nil)) },
			"Consume":        func() { must(tokens.ConsumeLink(ctx, "reset", item)) },
			"Sign":           func() { must(tokens.Sign(ctx, c.Owner, records.Access{Audience: audience})) },
			"GetRecord":      func() { must(tokens.Get(ctx, c.Owner, item)) },
			"ListRecords":    func() { must(tokens.List(ctx, c.Owner, records.KindAPIKey)) },
			"RevokeRecord":   func() { check(tokens.End(ctx, c.Owner, item)) },
			"RevokeKeys":     func() { must(tokens.EndAll(ctx, c.Owner, records.KindAPIKey)) },
			"DeleteOwner":    func() { must(tokens.DeleteOwner(ctx, c.Owner)) },
		}[c.Action]

		startedAt := time.Now()
		action()
		fmt.Println(time.Since(startedAt).Seconds())
	}
}
