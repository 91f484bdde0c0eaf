"""The client for a node's stream of revocations. docs/reference/follower-api.md specifies the protocol."""
