"""Calls to the nodes, and the cache of their results. docs/reference/follower-api.md specifies the protocol."""
