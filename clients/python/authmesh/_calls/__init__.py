"""Calls to the nodes, and the cache of their results. docs/design/protocol/followers.md specifies the protocol."""
