// Package authmesh authenticates bearer tokens with an authmesh cluster.
//
// A node verifies each token once. A [Mesh] caches the result, streams the cluster's revocations, and checks every
// cache hit against them. A hit takes no lock and makes no network call.
//
// Call [Follow] once at startup. Then protect handlers with [RequireToken], or call [Mesh.Verify] yourself.
// [Mesh.SignOutUser] signs the caller out, and [Mesh.Watch] ends a long-lived request when its token is revoked.
//
// A mesh is coherent while a node guarantees that the mesh has every revocation, and blind otherwise. A [BlindPolicy]
// says which tokens a blind mesh accepts.
//
// Package authmeshtest has a fake for unit tests.
package authmesh
