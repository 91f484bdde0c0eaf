package apiclient

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// ProblemPrefix precedes the name in the type of an error response (RFC 9457).
const ProblemPrefix = "https://authmesh.dev/problems/"

// A Request is what a call sends to each node.
type Request struct {
	// Path is already escaped.
	Method, Path string
	Query        url.Values
	Header       http.Header
	Body         []byte
	// Timeout limits the attempt at each node.
	Timeout time.Duration
	// AtMostOnce forbids another attempt once the request may have taken effect.
	AtMostOnce bool
	// Offset is how many nodes after the preferred one the call starts.
	Offset int
}

func (r Request) target() string {
	if len(r.Query) == 0 {
		return r.Path
	}
	// A node may read "+" as a plus sign, which would change the value.
	return r.Path + "?" + strings.ReplaceAll(r.Query.Encode(), "+", "%20")
}

// A Response comes from a node, or from whatever else is at its address.
type Response struct {
	Status int
	Header http.Header
	Body   []byte
}

// Problem returns the name and the detail of a node's error response. The name is empty for any other response.
func (r Response) Problem() (name, detail string) {
	var problem struct{ Type, Detail string }
	err := json.Unmarshal(r.Body, &problem)
	name, isFromNode := strings.CutPrefix(problem.Type, ProblemPrefix)
	if err != nil || !isFromNode {
		return "", ""
	}
	return name, problem.Detail
}

// An Outcome says what an attempt means for its call.
type Outcome int

// The outcomes. After all but the first, the call moves on to the next node.
const (
	Decided    Outcome = iota // The response is the call's result, even if it is an error.
	NoEffect                  // The request has certainly had no effect.
	Unknown                   // The request may have taken effect.
	Incomplete                // The request has had part of its effect. errors.As finds this attempt's error first.
)

// A Judge reads a response. It returns an error with every outcome other than [Decided].
type Judge func(Response) (Outcome, error)

// Call tries each node once, until one decides. If none does, it returns the errors of all attempts.
func (c *Client) Call(ctx context.Context, r Request, judge Judge) error {
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("%w: %w", c.api.ErrUnavailable, err)
	}

	var failures []error
	next := (c.preferred.Load() + int32(r.Offset)) % int32(len(c.nodes))
	for range c.nodes {
		index := next
		next = (index + 1) % int32(len(c.nodes))

		start := time.Now()
		outcome, err := c.attempt(ctx, c.nodes[index], r, judge)
		if outcome == Decided {
			return err
		}

		// Even if this call ends here, the next one avoids the node. An early cancellation says nothing about the node.
		if ctx.Err() != context.Canceled || time.Since(start) >= r.Timeout/4 {
			c.preferred.CompareAndSwap(index, next)
		}

		position := len(failures)
		if outcome == Incomplete {
			position = 0
		}
		failures = slices.Insert(failures, position, fmt.Errorf("%s: %w", c.nodes[index], err))
		if r.AtMostOnce && outcome != NoEffect {
			return fmt.Errorf("%w: %w", c.api.ErrOutcomeUnknown, errors.Join(failures...))
		}
		if ctx.Err() != nil {
			break
		}
	}
	return errors.Join(failures...)
}

func (c *Client) attempt(ctx context.Context, node string, r Request, judge Judge) (Outcome, error) {
	ctx, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	ctx, mayBeSent := traceSending(ctx)
	request, err := http.NewRequestWithContext(ctx, r.Method, node+r.target(), bytes.NewReader(r.Body))
	if err != nil {
		return Decided, fmt.Errorf("%w: %w", c.api.ErrInvalid, err)
	}
	maps.Copy(request.Header, r.Header)
	request.Header.Set("Authorization", c.authorization)
	request.Header.Set("Content-Type", "application/json")

	response, err := c.roundTrip(request)
	if err == nil {
		return judge(response)
	}
	err = fmt.Errorf("%w: %w", c.api.ErrUnavailable, err)
	if mayBeSent.Load() {
		return Unknown, err
	}
	return NoEffect, err
}

func (c *Client) roundTrip(request *http.Request) (Response, error) {
	response, err := c.transport.RoundTrip(request)
	if err != nil {
		return Response{}, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, c.api.MaxResponseBytes))
	return Response{Status: response.StatusCode, Header: response.Header, Body: body}, err
}

// traceSending returns a flag that is false while a POST or PUT request has certainly not been sent.
func traceSending(ctx context.Context) (context.Context, *atomic.Bool) {
	mayBeSent := new(atomic.Bool)
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		// For these methods, the transport gets a second connection only if it has written nothing to the first.
		GetConn: func(string) { mayBeSent.Store(false) },
		GotConn: func(httptrace.GotConnInfo) { mayBeSent.Store(true) },
	}), mayBeSent
}
