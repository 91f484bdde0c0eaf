package records

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"authmesh.invalid/authmesh/records/internal/wire"
)

// maxResponseBytes is enough for 1,000 records of the largest size.
const maxResponseBytes = 16 << 20

type request struct {
	method, path string
	query        url.Values
	body         any
	// atMostOnce forbids another attempt once a node may have received the request.
	atMostOnce bool
	// offset is how many nodes after the preferred one the call starts.
	offset int
}

// encode returns the path with the query, and the body.
func (r request) encode() (target string, body []byte, err error) {
	if r.body == nil {
		_, err = wire.Owner(r.query.Get("owner")).MarshalText()
		// A node may read "+" as a plus sign, which would select another owner.
		return r.path + "?" + strings.ReplaceAll(r.query.Encode(), "+", "%20"), nil, err
	}
	body, err = json.Marshal(r.body)
	// The wrapper's message would name an internal type.
	if wrapper := (*json.MarshalerError)(nil); errors.As(err, &wrapper) {
		err = wrapper.Err
	}
	return r.path, body, err
}

// call tries each node once, until one decides.
func call[T wire.Response](ctx context.Context, c *Client, r request) (T, error) {
	var none T
	target, body, err := r.encode()
	if err != nil {
		return none, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	if err := ctx.Err(); err != nil {
		return none, fmt.Errorf("%w: %w", ErrUnavailable, err)
	}

	var failures []error
	next := (c.preferred.Load() + int32(r.offset)) % int32(len(c.nodes))
	for range c.nodes {
		index := next
		next = (index + 1) % int32(len(c.nodes))

		tracedCtx, mayBeSent := traceSending(ctx)
		start := time.Now()
		result, err := attempt[T](tracedCtx, c, r.method, c.nodes[index]+target, body)
		if !errors.Is(err, ErrUnavailable) {
			return result, err
		}

		// Even if this call ends here, the next one avoids the node. An early cancellation says nothing about the node.
		if ctx.Err() != context.Canceled || time.Since(start) >= c.timeout/4 {
			c.preferred.CompareAndSwap(index, next)
		}

		failures = append(failures, fmt.Errorf("%s: %w", c.nodes[index], err))
		if response := (*Error)(nil); errors.As(err, &response) && response.RefusedAlready {
			// errors.As returns the first response, and the caller must get this one.
			failures[0], failures[len(failures)-1] = failures[len(failures)-1], failures[0]
		}
		if r.atMostOnce && mayBeSent.Load() {
			return none, fmt.Errorf("%w: %w", ErrOutcomeUnknown, errors.Join(failures...))
		}
		if ctx.Err() != nil {
			break
		}
	}
	return none, errors.Join(failures...)
}

// traceSending returns a flag that is false while a POST request has certainly not been sent.
func traceSending(ctx context.Context) (context.Context, *atomic.Bool) {
	mayBeSent := new(atomic.Bool)
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		// For a POST, the transport gets a second connection only if it has written nothing to the first.
		GetConn: func(string) { mayBeSent.Store(false) },
		GotConn: func(httptrace.GotConnInfo) { mayBeSent.Store(true) },
	}), mayBeSent
}

func attempt[T wire.Response](ctx context.Context, c *Client, method, address string, body []byte) (T, error) {
	var none, result T
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	httpRequest, err := http.NewRequestWithContext(ctx, method, address, bytes.NewReader(body))
	if err != nil {
		return none, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	httpRequest.Header.Set("Authorization", c.authorization)
	httpRequest.Header.Set("Content-Type", "application/json")
	response, err := c.transport.RoundTrip(httpRequest)
	if err != nil {
		return none, fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	defer response.Body.Close()
	data, err := io.ReadAll(io.LimitReader(response.Body, maxResponseBytes))
	if err != nil {
		return none, fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	if response.StatusCode/100 != 2 || json.Unmarshal(data, &result) != nil || !result.IsValid() {
		return none, parseError(response, data)
	}
	return result, nil
}
