// Package records issues and revokes API keys, sessions with refresh tokens, single-use links, one-time codes and
// signed access tokens. The nodes keep a record of each in your database, and cache it.
//
// A [Client] calls the nodes' token API. To verify the API keys and access tokens, use package authmesh. For unit
// tests, use package recordstest.
//
// The client's credential is an API key. A follower's secret derives from the cluster's key ring, which must never be
// enough to issue tokens.
//
// # Failures
//
// If a node fails, a call moves on to the next one. A call that creates or consumes a token does so only if it could
// not connect. Otherwise it returns [ErrOutcomeUnknown], so neither ever happens twice.
//
// A repeated creation would leave a token that no one knows, and a repeated consumption would report a valid link as
// used. There are no idempotency keys, because a node would have to store a token's value to return it again.
//
// A call that revokes tokens returns nil only if the cluster has confirmed the revocation.
package records
