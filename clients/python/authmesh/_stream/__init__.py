"""The client for a node's stream of revocations. docs/reference/stream.md specifies the protocol."""
