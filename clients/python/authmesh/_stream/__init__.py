"""The client for a node's stream of revocations. docs/design/protocol/followers.md specifies the protocol."""
