package cache_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"authmesh.invalid/authmesh/cache"
)

// twoNodes returns one namespace at each of the real nodes.
func twoNodes(t *testing.T) (f *fixture, a, b *cache.Namespace[int64]) {
	first, second := realNodes(t)
	f = newFixture(t)
	return f, f.at(first), f.at(second)
}

func TestEachKeyHasItsOwnValueOnAllNodes(t *testing.T) {
	_, a, b := twoNodes(t)
	ctx := t.Context()
	keys := []string{
		"a", "a/b", "a%2Fb", "a?b", "a#b", "a b", "a+b", "%", "/", "...", "../a", "a/increment", "é日本", "\x00\n",
		strings.Repeat("é", 2048),
	}
	for i, key := range keys {
		equal(t, get(t, a, key), absent)
		expect(t, a.Set(ctx, key, int64(i), cache.Options{}), nil)
	}
	for i, key := range keys {
		await(t, b, key, int64(i))
		expect(t, b.Delete(ctx, key), nil)
		equal(t, get(t, b, key), absent)
		await(t, a, key, absent)
	}
}

func TestTheLargestFillIsStored(t *testing.T) {
	f, a, _ := twoNodes(t)
	key, tag := strings.Repeat("é", 2048), strings.Repeat("é", 8192)
	try(a.GetOrLoad(t.Context(), key, loading(1, tag))).ok(t)
	equal(t, f.log.String(), "")
	equal(t, get(t, a, key), 1)
}

func TestAValueIsJSON(t *testing.T) {
	node, _ := realNodes(t)
	f := newFixture(t)
	ctx := t.Context()
	type profile struct {
		Name string
		ID   uint64
	}
	profiles := cache.NewNamespace[*profile](f.client(f.config(node)), f.name)
	for key, want := range map[string]*profile{"alice": {"<Alice>", math.MaxUint64}, "deleted": nil} {
		expect(t, profiles.Set(ctx, key, want, cache.Options{}), nil)
		got, found, err := profiles.Get(ctx, key)
		equal(t, []any{got, found, err}, []any{want, true, nil})
	}

	numbers := f.at(node)
	expect(t, getError(ctx, numbers, "alice"), cache.ErrWrongType)
	equal(t, try(numbers.GetOrLoad(ctx, "alice", loading(1))).ok(t), 1)
	f.expectWarning("another type")
}

func TestValuesAndCountersExpire(t *testing.T) {
	t.Parallel()
	_, a, _ := twoNodes(t)
	ctx := t.Context()
	short := cache.Options{TTL: 1500*time.Millisecond + 1}
	expect(t, a.Set(ctx, "lasting", 1, cache.Options{TTL: 24 * time.Hour}), nil)
	expect(t, a.Set(ctx, "local", 1, cache.Options{TTL: time.Millisecond}), cache.ErrStoredLocally)
	try(a.Increment(ctx, "counter", 1, short.TTL)).ok(t)
	equal(t, try(a.SetIfAbsent(ctx, "lock", 1, short)).ok(t), true)
	load := func(context.Context) (int64, cache.Options, error) { return 1, short, nil }
	try(a.GetOrLoad(ctx, "loaded", load)).ok(t)
	for _, key := range []string{"local", "counter", "lock", "loaded"} {
		await(t, a, key, absent)
	}
	equal(t, get(t, a, "lasting"), 1)
}

func TestTagsAndClearRemoveOnlyTheirValues(t *testing.T) {
	f, a, b := twoNodes(t)
	ctx := t.Context()
	tags := []string{"a b", "a+b", "a&tag=é", "a"}
	for _, tag := range tags {
		expect(t, a.Set(ctx, tag, 1, cache.Options{Tags: []string{"all", tag}}), nil)
	}
	f.name += "-other"
	node, _ := realNodes(t)
	other := f.at(node)
	expect(t, other.Set(ctx, "a", 1, cache.Options{Tags: tags}), nil)

	expect(t, a.DeleteTagged(ctx), nil)
	expect(t, a.DeleteTagged(ctx, tags[0], tags[2]), nil)
	for i, want := range []int64{absent, 1, absent, 1} {
		equal(t, get(t, a, tags[i]), want)
		await(t, b, tags[i], want)
	}

	try(a.Increment(ctx, "counter", 1, 0)).ok(t)
	expect(t, a.Clear(ctx), nil)
	for _, key := range append(tags, "counter") {
		equal(t, get(t, a, key), absent)
		await(t, b, key, absent)
	}
	equal(t, get(t, other, "a"), 1)
}

func TestSetIfAbsentHasOneWinner(t *testing.T) {
	_, a, b := twoNodes(t)
	ctx := t.Context()
	equal(t, try(a.SetIfAbsent(ctx, "job", 1, cache.Options{})).ok(t), true)
	equal(t, try(b.SetIfAbsent(ctx, "job", 2, cache.Options{})).ok(t), false)
	equal(t, get(t, b, "job"), 1)
	expect(t, b.Delete(ctx, "job"), nil)
	equal(t, try(b.SetIfAbsent(ctx, "job", 3, cache.Options{})).ok(t), true)
}

func TestAKeyHasEitherACounterOrAValue(t *testing.T) {
	_, a, b := twoNodes(t)
	ctx := t.Context()
	equal(t, try(a.Increment(ctx, "logins", 1<<60+1, time.Hour)).ok(t), 1<<60+1)
	equal(t, try(b.Increment(ctx, "logins", -1<<60, time.Hour)).ok(t), 1)
	equal(t, get(t, a, "logins"), 1)
	equal(t, try(a.SetIfAbsent(ctx, "logins", 7, cache.Options{})).ok(t), false)

	expect(t, a.Set(ctx, "logins", 7, cache.Options{}), nil)
	expect(t, try(a.Increment(ctx, "logins", 1, 0)).err, cache.ErrWrongType)
	expect(t, a.Delete(ctx, "logins"), nil)
	equal(t, try(a.Increment(ctx, "logins", 0, 0)).ok(t), 0)
}

func TestGetOrLoadCachesAValueWithItsTags(t *testing.T) {
	f, a, b := twoNodes(t)
	ctx := t.Context()
	failure := errors.New("the database is down")
	_, err := a.GetOrLoad(ctx, "key", func(context.Context) (int64, cache.Options, error) {
		return 0, cache.Options{}, failure
	})
	equal(t, err, failure)

	equal(t, try(a.GetOrLoad(ctx, "key", loading(1, "tag"))).ok(t), 1)
	equal(t, try(b.GetOrLoad(ctx, "key", loading(2))).ok(t), 1)
	expect(t, b.DeleteTagged(ctx, "tag"), nil)
	equal(t, try(b.GetOrLoad(ctx, "key", loading(3))).ok(t), 3)
	await(t, a, "key", 3)
	equal(t, f.log.String(), "")
}

func TestGetOrLoadCachesNothingThatWasInvalidatedDuringTheLoad(t *testing.T) {
	for name, invalidate := range map[string]func(*cache.Namespace[int64], context.Context) error{
		"key":       func(n *cache.Namespace[int64], ctx context.Context) error { return n.Delete(ctx, "key") },
		"tag":       func(n *cache.Namespace[int64], ctx context.Context) error { return n.DeleteTagged(ctx, "tag") },
		"namespace": (*cache.Namespace[int64]).Clear,
	} {
		t.Run(name, func(t *testing.T) {
			f, a, _ := twoNodes(t)
			value, err := a.GetOrLoad(t.Context(), "key", func(ctx context.Context) (int64, cache.Options, error) {
				return 1, cache.Options{Tags: []string{"tag"}}, invalidate(a, ctx)
			})
			equal(t, []any{value, err, get(t, a, "key"), f.log.String()}, []any{int64(1), nil, int64(absent), ""})
		})
	}
}

func TestANodesRejectionNamesItsCause(t *testing.T) {
	node, _ := realNodes(t)
	f := newFixture(t)
	ctx := t.Context()
	for cause, options := range map[string]cache.Options{
		"24h":      {TTL: 25 * time.Hour},
		"too many": {Tags: slices.Repeat([]string{"tag"}, 17)},
	} {
		n := f.at(node, forbidden(t))
		err := n.Set(ctx, "key", 1, options)
		expect(t, err, cache.ErrInvalid)
		equal(t, strings.Contains(fmt.Sprint(err), cause), true)

		loaded := try(n.GetOrLoad(ctx, "key", func(context.Context) (int64, cache.Options, error) {
			return 1, options, nil
		}))
		equal(t, loaded.ok(t), 1)
		f.expectWarning(cause)
	}

	config := f.config(node)
	config.Token = "wrong"
	n := cache.NewNamespace[int64](f.client(config), f.name)
	expect(t, n.Clear(ctx), cache.ErrForbidden)
	equal(t, try(n.GetOrLoad(ctx, "key", loading(1))).ok(t), 1)
	f.expectWarning("Config.Token")
}
