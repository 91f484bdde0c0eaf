// Package cache caches a service's own data in an authmesh cluster, through the nodes' cache API.
//
// Create one [Client], and a [Namespace] for each type of value. Read with [Namespace.GetOrLoad]. After you have
// committed a change to your database, invalidate the old values with [Namespace.Delete], [Namespace.DeleteTagged] or
// [Namespace.Clear].
//
// The client keeps no values in the process, so each read calls a node.
//
// # Consistency
//
// An invalidation takes effect at once on the node that gets it, and a client stays at one node until that node fails.
// Another node can serve the old value until it has applied the invalidation, usually for milliseconds.
//
// A value that GetOrLoad was loading during an invalidation is not cached. If your service dies between a change and
// its invalidation, the old value stays until it expires.
//
// # Failures
//
// If a node fails, a call moves on to the next one. [Namespace.Increment] and [Namespace.SetIfAbsent] do so only if the
// request has certainly had no effect. Otherwise they return [ErrOutcomeUnknown].
//
// An invalidation returns nil only if the cluster has committed it.
//
// A proxy in front of the nodes must not retry requests, and must pass their paths on without decoding them.
package cache
