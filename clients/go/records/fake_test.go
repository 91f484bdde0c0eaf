// These tests cover what only the fake can do: long times, and simulated faults.

package records_test

import (
	"testing"
	"time"

	"authmesh.invalid/authmesh"
	"authmesh.invalid/authmesh/records"
	"authmesh.invalid/authmesh/records/recordstest"
)

func TestTheFakesClock(t *testing.T) {
	const day = 24 * time.Hour
	node := recordstest.NewNode()
	defer node.Close()
	client := node.Client
	ctx := t.Context()
	signIn := func() records.Issued {
		return try(client.CreateSession(ctx, records.Session{Owner: "alice", Access: &orders})).ok(t)
	}
	refresh := func(session records.Issued) result[records.Issued] {
		return try(client.Refresh(ctx, session.Value, nil))
	}
	copied, idle, busy := signIn(), signIn(), signIn()
	refresh(copied).ok(t)
	node.Advance(59 * time.Second)
	refresh(copied).ok(t)
	node.Advance(time.Second)
	refresh(copied).refused(t, records.ReasonCopied)

	try(node.Mesh.Verify(ctx, busy.AccessToken)).ok(t)
	node.Advance(9*time.Minute + 30*time.Second)
	try(node.Mesh.Verify(ctx, busy.AccessToken)).fails(t, authmesh.ErrRevoked)

	for range 8 {
		node.Advance(10 * day)
		busy = refresh(busy).ok(t)
		try(client.CreateLink(ctx, records.Link{Owner: "alice", Purpose: "reset"})).ok(t)
	}
	refresh(idle).refused(t, records.ReasonExpired)
	node.Advance(10 * day)
	refresh(busy).refused(t, records.ReasonExpired)
}

func TestTheFakesFaults(t *testing.T) {
	node := recordstest.NewNode()
	defer node.Close()
	for created, fault := range []recordstest.Fault{recordstest.Outage, recordstest.LostResponse} {
		node.Simulate(fault)
		try(node.Client.CreateAPIKey(t.Context(), records.APIKey{Owner: "alice"})).fails(t, records.ErrUnavailable)
		node.Simulate(recordstest.NoFault)
		equal(t, len(try(node.Client.List(t.Context(), "alice", "")).ok(t)), created)
	}
}
