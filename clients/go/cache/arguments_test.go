package cache_test

import (
	"crypto/tls"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"authmesh.invalid/authmesh/cache"
)

func TestAnInvalidArgumentReachesNoNode(t *testing.T) {
	f := newFixture(t)
	client := f.client(f.config(forbidden(t)))
	n := cache.NewNamespace[int64](client, "numbers")
	ctx := t.Context()
	for _, name := range []string{"", ".", "..", "\xff", strings.Repeat("x", 4097)} {
		invalid := cache.NewNamespace[int64](client, name)
		for _, err := range []error{
			getError(ctx, n, name),
			try(n.GetOrLoad(ctx, name, loading(1))).err,
			n.Set(ctx, name, 1, cache.Options{}),
			try(n.SetIfAbsent(ctx, name, 1, cache.Options{})).err,
			try(n.Increment(ctx, name, 1, 0)).err,
			n.Delete(ctx, name),
			invalid.Delete(ctx, "key"),
			invalid.DeleteTagged(ctx, "tag"),
			invalid.Clear(ctx),
		} {
			expect(t, err, cache.ErrInvalid)
		}
	}

	anything := cache.NewNamespace[any](client, "anything")
	for _, err := range []error{
		n.DeleteTagged(ctx, ""),
		n.DeleteTagged(ctx, "tag", strings.Repeat("x", 16<<10)),
		n.DeleteTagged(ctx, "tag", "\xff"),
		n.Set(ctx, "key", 1, cache.Options{TTL: -time.Second}),
		try(n.Increment(ctx, "key", 1, 60)).err,
		anything.Set(ctx, "key", math.NaN(), cache.Options{}),
		anything.Set(ctx, "key", strings.Repeat("x", 256<<10), cache.Options{}),
	} {
		expect(t, err, cache.ErrInvalid)
	}
	expect(t, n.DeleteTagged(ctx, []string{}...), nil)
}

func TestNewNamesTheWrongSetting(t *testing.T) {
	nodes := []string{"http://node.invalid"}
	for setting, config := range map[string]cache.Config{
		"Nodes is":     {Token: "secret"},
		"Nodes[0]":     {Token: "secret", Nodes: []string{""}},
		"Token":        {Token: "Bearer secret", Nodes: nodes},
		"TLS":          {Token: "secret", Nodes: nodes, TLS: new(tls.Config)},
		"ReadTimeout":  {Token: "secret", Nodes: nodes, ReadTimeout: -1},
		"WriteTimeout": {Token: "secret", Nodes: nodes, WriteTimeout: -1},
	} {
		message := fmt.Sprint(try(cache.New(config)).err)
		if !strings.HasPrefix(message, "cache: Config."+setting) || strings.Contains(message, "secret") {
			t.Errorf("the error for %s is: %s", setting, message)
		}
	}
}
