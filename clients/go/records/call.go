package records

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"

	"authmesh.invalid/authmesh/internal/apiclient"
	"authmesh.invalid/authmesh/records/internal/wire"
)

// A request is an [apiclient.Request] whose body is not yet encoded.
type request struct {
	method, path string
	query        url.Values
	body         any
	atMostOnce   bool
	offset       int
}

// encode checks the arguments, and returns the body.
func (r request) encode() (body []byte, err error) {
	if r.body == nil {
		_, err = wire.Owner(r.query.Get("owner")).MarshalText()
		return nil, err
	}
	body, err = json.Marshal(r.body)
	// The wrapper's message would name an internal type.
	if wrapper := (*json.MarshalerError)(nil); errors.As(err, &wrapper) {
		err = wrapper.Err
	}
	return body, err
}

func call[T wire.Response](ctx context.Context, c *Client, r request) (T, error) {
	var result T
	body, err := r.encode()
	if err != nil {
		return result, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	encoded := apiclient.Request{
		Method: r.method, Path: r.path, Query: r.query, Body: body,
		Timeout: c.timeout, AtMostOnce: r.atMostOnce, Offset: r.offset,
	}
	err = c.nodes.Call(ctx, encoded, func(response apiclient.Response) (apiclient.Outcome, error) {
		var decoded T
		if response.Status/100 != 2 || json.Unmarshal(response.Body, &decoded) != nil || !decoded.IsValid() {
			return judgeError(response)
		}
		result = decoded
		return apiclient.Decided, nil
	})
	return result, err
}
