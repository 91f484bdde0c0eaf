package cache

import (
	"context"
	"encoding/json"
	"net/http"
	"strconv"
	"time"

	"authmesh.invalid/authmesh/internal/apiclient"
)

// Set replaces the key's value or counter on every node. It returns [ErrStoredLocally] if only one node has the value.
//
// Set is unconditional, so it can undo a concurrent invalidation. So can an attempt that has timed out, if its node
// handles it later. To cache data from your database, use [Namespace.GetOrLoad].
func (n *Namespace[V]) Set(ctx context.Context, key string, value V, options Options) error {
	r, err := n.putRequest(key, value, options)
	if err != nil {
		return err
	}
	return n.client.nodes.Call(ctx, r, func(response apiclient.Response) (apiclient.Outcome, error) {
		switch {
		case response.Status != http.StatusNoContent:
			return judgeError(response)
		case response.Header.Get("X-Authmesh-Stored") == "local":
			return apiclient.Decided, ErrStoredLocally
		}
		return apiclient.Decided, nil
	})
}

// SetIfAbsent stores the value if the key has neither a value nor a counter, and reports whether it did. Of concurrent
// calls, one succeeds. After [ErrOutcomeUnknown], the value may have been stored.
//
// It needs Redis, and the key can be won again if Redis loses the value. So it suits work that should not run twice,
// but may.
func (n *Namespace[V]) SetIfAbsent(ctx context.Context, key string, value V, options Options) (bool, error) {
	r, err := n.putRequest(key, value, options)
	if err != nil {
		return false, err
	}
	r.Header = http.Header{"If-None-Match": {"*"}}
	// A repetition would find the caller's own value, and report that another caller has won.
	r.AtMostOnce = true
	return n.client.putConditionally(ctx, r)
}

// Increment adds to the key's counter, which starts at 0, and returns the result. The counter expires ttl after its
// first increment, where ttl is like [Options.TTL]. [Namespace.Get] on a Namespace[int64] reads the counter.
//
// Increment needs Redis. It returns [ErrWrongType] if the key has a value. After [ErrOutcomeUnknown], the counter may
// have changed.
func (n *Namespace[V]) Increment(ctx context.Context, key string, by int64, ttl time.Duration) (int64, error) {
	r, err := n.keyRequest(http.MethodPost, key, Options{TTL: ttl})
	if err != nil {
		return 0, err
	}
	r.Path += "/increment"
	r.Query.Set("by", strconv.FormatInt(by, 10))
	r.AtMostOnce = true

	var count int64
	err = n.client.nodes.Call(ctx, r, func(response apiclient.Response) (apiclient.Outcome, error) {
		var counter struct{ Value *int64 }
		if response.Status != http.StatusOK || json.Unmarshal(response.Body, &counter) != nil || counter.Value == nil {
			return judgeError(response)
		}
		count = *counter.Value
		return apiclient.Decided, nil
	})
	return count, err
}

func (c *Client) putConditionally(ctx context.Context, r apiclient.Request) (isStored bool, err error) {
	err = c.nodes.Call(ctx, r, func(response apiclient.Response) (apiclient.Outcome, error) {
		isStored = response.Status == http.StatusNoContent
		if isStored || response.Status == http.StatusPreconditionFailed {
			return apiclient.Decided, nil
		}
		return judgeError(response)
	})
	return isStored, err
}
