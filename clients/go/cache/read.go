package cache

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"authmesh.invalid/authmesh/internal/apiclient"
)

const fillHeader = "X-Authmesh-Fill"

var errNoFillToken = errors.New("the miss has no header " + fillHeader +
	": upgrade the node, and check that its address is that of cache_api.listen")

// A lookup is a node's response to a read.
type lookup[V any] struct {
	value V
	found bool
	// fillToken lets any node tell whether the key has been invalidated since the miss.
	fillToken string
}

// Get returns the key's value or counter, and whether there is one. To cache what you load after a miss, use
// [Namespace.GetOrLoad] instead.
func (n *Namespace[V]) Get(ctx context.Context, key string) (value V, found bool, err error) {
	result, err := n.lookUp(ctx, key)
	return result.value, result.found, err
}

// GetOrLoad returns the key's value. After a miss, it calls load, and caches the value with the options that load
// returns. The node discards the value if the key, one of the tags or the namespace may have been invalidated since the
// miss. Concurrent misses each call their own loader.
//
// The error is that of load, which is never cached, or [ErrInvalid] for the key or the namespace. If the cache fails,
// or cannot store the value, GetOrLoad returns the loaded value and reports the cause to [Config.Logger].
//
// If ctx has a deadline, reading from the cache and storing the value each take at most half of the remaining time.
func (n *Namespace[V]) GetOrLoad(
	ctx context.Context, key string, load func(context.Context) (V, Options, error),
) (V, error) {
	lookupCtx, cancel := withHalfOfTheTime(ctx)
	result, cacheErr := n.lookUp(lookupCtx, key)
	cancel()
	if result.found || errors.Is(cacheErr, ErrInvalid) {
		return result.value, cacheErr
	}

	value, options, err := load(ctx)
	if err != nil {
		return value, err
	}
	if cacheErr == nil {
		cacheErr = n.fill(ctx, key, value, options, result.fillToken)
	}
	if cacheErr != nil && !errors.Is(ctx.Err(), context.Canceled) {
		n.client.warnUncached(n.name, cacheErr)
	}
	return value, nil
}

func (n *Namespace[V]) lookUp(ctx context.Context, key string) (result lookup[V], err error) {
	r, err := n.keyRequest(http.MethodGet, key, Options{})
	if err != nil {
		return result, err
	}
	r.Timeout = n.client.readTimeout
	err = n.client.nodes.Call(ctx, r, func(response apiclient.Response) (apiclient.Outcome, error) {
		if response.Status == http.StatusOK && json.Valid(response.Body) {
			var value V
			if err := json.Unmarshal(response.Body, &value); err != nil {
				return apiclient.Decided, fmt.Errorf("%w: %w", ErrWrongType, err)
			}
			result = lookup[V]{value: value, found: true}
			return apiclient.Decided, nil
		}
		if name, _ := response.Problem(); name == "not-found" {
			result.fillToken = response.Header.Get(fillHeader)
			return apiclient.Decided, nil
		}
		return judgeError(response)
	})
	return result, err
}

func (n *Namespace[V]) fill(ctx context.Context, key string, value V, options Options, token string) error {
	if token == "" {
		return errNoFillToken
	}
	r, err := n.putRequest(key, value, options)
	if err != nil {
		return err
	}
	r.Header = http.Header{fillHeader: {token}}
	// A node that does not know the header rejects this parameter, instead of storing the value unconditionally.
	r.Query.Set("fill", "1")
	r.Timeout = n.client.readTimeout

	ctx, cancel := withHalfOfTheTime(ctx)
	defer cancel()
	_, err = n.client.putConditionally(ctx, r)
	return err
}

// withHalfOfTheTime keeps a hanging node from using up the time that the loader and the caller need.
func withHalfOfTheTime(ctx context.Context) (context.Context, context.CancelFunc) {
	if deadline, ok := ctx.Deadline(); ok {
		return context.WithTimeout(ctx, time.Until(deadline)/2)
	}
	return ctx, func() {}
}
