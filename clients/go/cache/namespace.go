package cache

// A Namespace has keys with values of the type V, which it converts with [encoding/json]. It is safe for concurrent
// use. All services that use the same name share the values, including services in Rust.
//
// A key is 1 to 4,096 bytes of UTF-8, and neither "." nor "..". A value's JSON has at most 256 KiB.
type Namespace[V any] struct {
	client *Client
	name   string
}

// NewNamespace returns a namespace. It does not contact a node. The name follows the rules of a key, but has at most
// 128 bytes. With another name, every call returns [ErrInvalid].
func NewNamespace[V any](client *Client, name string) *Namespace[V] {
	return &Namespace[V]{client: client, name: name}
}
