package cache

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"
	"unicode/utf8"

	"authmesh.invalid/authmesh/internal/apiclient"
)

// A node has the same limits, but may close the connection before a much larger request has been sent.
const (
	maxNamespaceBytes = 128
	maxKeyBytes       = 4096
	maxValueBytes     = 256 << 10
)

// maxTagsBytes keeps a request within a node's 64 KiB of headers, even if escaping triples its tags and its key.
const maxTagsBytes = 16 << 10

// Options say how a value is stored.
type Options struct {
	// TTL is the value's lifetime, from 1 ms to 24 h. Default: 5 minutes.
	TTL time.Duration
	// Tags are up to 16 labels of 16 KiB in total, by which [Namespace.DeleteTagged] finds the value.
	Tags []string
}

func (o Options) query() (url.Values, error) {
	query := url.Values{}
	if o.TTL != 0 {
		if o.TTL < time.Millisecond {
			return nil, fmt.Errorf("%w: the TTL must be at least 1 ms, or 0 for the default", ErrInvalid)
		}
		query.Set("ttl", fmt.Sprintf("%dms", o.TTL.Milliseconds()))
	}
	if len(strings.Join(o.Tags, "")) > maxTagsBytes {
		return nil, fmt.Errorf("%w: the tags are longer than 16 KiB in total", ErrInvalid)
	}
	for _, tag := range o.Tags {
		// A node would replace the invalid bytes, and so merge different tags.
		if tag == "" || !utf8.ValidString(tag) {
			return nil, fmt.Errorf("%w: a tag must be UTF-8, and not empty", ErrInvalid)
		}
		query.Add("tag", tag)
	}
	return query, nil
}

// pathSegment rejects the strings that a proxy would remove from a path, however they are escaped. A request for a key
// could then reach its whole namespace.
func pathSegment(what, text string, maxBytes int) (string, error) {
	if text == "" || text == "." || text == ".." || len(text) > maxBytes || !utf8.ValidString(text) {
		return "", fmt.Errorf(`%w: the %s must be 1 to %d bytes of UTF-8, and neither "." nor ".."`,
			ErrInvalid, what, maxBytes)
	}
	return "/" + url.PathEscape(text), nil
}

func (n *Namespace[V]) namespaceRequest(method string, options Options) (apiclient.Request, error) {
	segment, err := pathSegment("namespace", n.name, maxNamespaceBytes)
	if err != nil {
		return apiclient.Request{}, err
	}
	query, err := options.query()
	return apiclient.Request{
		Method: method, Path: "/v1/cache" + segment, Query: query, Timeout: n.client.writeTimeout,
	}, err
}

func (n *Namespace[V]) keyRequest(method, key string, options Options) (apiclient.Request, error) {
	segment, err := pathSegment("key", key, maxKeyBytes)
	if err != nil {
		return apiclient.Request{}, err
	}
	r, err := n.namespaceRequest(method, options)
	r.Path += segment
	return r, err
}

func (n *Namespace[V]) putRequest(key string, value V, options Options) (apiclient.Request, error) {
	body, err := json.Marshal(value)
	if err != nil {
		return apiclient.Request{}, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	if len(body) > maxValueBytes {
		return apiclient.Request{}, fmt.Errorf("%w: the value's JSON is larger than 256 KiB", ErrInvalid)
	}
	r, err := n.keyRequest(http.MethodPut, key, options)
	r.Body = body
	return r, err
}
