package cache

import (
	"context"
	"encoding/json"
	"net/http"

	"authmesh.invalid/authmesh/internal/apiclient"
)

// Delete removes the key's value or counter on every node. It is no error if there is none.
//
// After any error, such as [ErrUnconfirmed], a node may still serve the old value. If ctx belongs to a request that its
// client can cancel, pass [context.WithoutCancel] of it, so that a committed change is always invalidated.
func (n *Namespace[V]) Delete(ctx context.Context, key string) error {
	r, err := n.keyRequest(http.MethodDelete, key, Options{})
	if err != nil {
		return err
	}
	return n.client.invalidate(ctx, r)
}

// DeleteTagged removes the values that have any of up to 16 tags. Without tags, it does nothing. Its errors are those
// of [Namespace.Delete].
func (n *Namespace[V]) DeleteTagged(ctx context.Context, tags ...string) error {
	r, err := n.namespaceRequest(http.MethodDelete, Options{Tags: tags})
	// Without tags, the request would clear the namespace.
	if err != nil || len(tags) == 0 {
		return err
	}
	return n.client.invalidate(ctx, r)
}

// Clear removes all values and counters of the namespace. Its errors are those of [Namespace.Delete].
func (n *Namespace[V]) Clear(ctx context.Context) error {
	r, err := n.namespaceRequest(http.MethodDelete, Options{})
	if err != nil {
		return err
	}
	return n.client.invalidate(ctx, r)
}

func (c *Client) invalidate(ctx context.Context, r apiclient.Request) error {
	return c.nodes.Call(ctx, r, func(response apiclient.Response) (apiclient.Outcome, error) {
		var change struct{ State string }
		if response.Status == http.StatusOK && json.Unmarshal(response.Body, &change) == nil {
			switch change.State {
			case "committed":
				return apiclient.Decided, nil
			case "unconfirmed":
				// A node that is cut off from the cluster never confirms, but another one may.
				return apiclient.Incomplete, ErrUnconfirmed
			}
		}
		return judgeError(response)
	})
}
