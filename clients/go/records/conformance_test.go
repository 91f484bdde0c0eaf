// These tests run against the fake and against real nodes, so that both follow the same rules.

package records_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"authmesh.invalid/authmesh"
	"authmesh.invalid/authmesh/records"
	"authmesh.invalid/authmesh/records/internal/backend"
)

func TestAnAPIKeyWorksUntilItEnds(t *testing.T) {
	b := backend.New(t)
	ctx := t.Context()
	key := try(b.CreateAPIKey(ctx, records.APIKey{
		Owner: b.Alice, Label: "<CI>", Scopes: []string{"read"}, Data: map[string]int64{"<n>": 1<<62 + 1},
	})).ok(t)
	equal(t, key.Record, records.Record{
		ID: key.ID, Owner: b.Alice, Kind: records.KindAPIKey, Label: "<CI>", Scopes: []string{"read"},
		Data: []byte(`{"<n>":4611686018427387905}`), CreatedAt: key.CreatedAt,
	})
	equal(t, time.Since(key.CreatedAt).Abs() < time.Hour, true)
	equal(t, try(b.Get(ctx, b.Alice, key.ID)).ok(t), key.Record)
	equal(t, try(b.List(ctx, b.Alice, "")).ok(t), []records.Record{key.Record})
	claims := b.Accepts(key.Value)
	equal(t, []any{claims.Subject(), claims.Issuer(), claims.Get("jti"), claims.Get("label"), claims.HasScope("read")},
		[]any{b.Alice, "https://auth.example.com/api-keys", key.ID, "<CI>", true})

	try(0, b.End(ctx, b.Alice, key.ID)).inEffect(t)
	b.Rejects(key.Value)
	b.Eventually("a repetition is confirmed", func() bool { return b.End(ctx, b.Alice, key.ID) == nil })
	equal(t, try(b.List(ctx, b.Alice, records.KindAPIKey)).ok(t), []records.Record{})
	equal(t, try(b.ListWithEnded(ctx, b.Alice, records.KindAPIKey)).ok(t)[0].EndedAt.IsZero(), false)
}

func TestNoCallReachesAnotherOwnersRecords(t *testing.T) {
	b := backend.New(t)
	ctx := t.Context()
	key := try(b.CreateAPIKey(ctx, records.APIKey{Owner: b.Bob})).ok(t)
	for _, id := range []string{key.ID, key.ID + "#", "", "..", "peek"} {
		try(b.Get(ctx, b.Alice, id)).fails(t, records.ErrNotFound)
		try(0, b.End(ctx, b.Alice, id)).fails(t, records.ErrNotFound)
	}
	try(0, b.End(ctx, "", key.ID)).fails(t, records.ErrInvalid)
	equal(t, len(try(b.List(ctx, b.Alice, "")).ok(t)), 0)
	equal(t, try(b.DeleteOwner(ctx, b.Alice)).inEffect(t), records.Ended{})
	b.Accepts(key.Value)
}

func TestARefreshRotatesTheTokenAndKeepsTheClaims(t *testing.T) {
	b := backend.New(t)
	ctx := t.Context()
	access := &records.Access{Audience: "orders-api", Lifetime: time.Hour, Claims: map[string]any{"role": "admin"}}
	first := try(b.CreateSession(ctx, records.Session{Owner: b.Alice, Scopes: []string{"read"}, Access: access})).ok(t)
	equal(t, first.ExpiresAt.Sub(first.CreatedAt), 30*24*time.Hour)
	equal(t, try(b.PeekSession(ctx, first.Value)).ok(t), first.Record)
	session := first
	for _, step := range []struct {
		changes *records.Access
		role    any
	}{
		{nil, "admin"},
		{&orders, "admin"},
		{&records.Access{Audience: "orders-api", Claims: map[string]any{}}, nil},
		{nil, nil},
	} {
		next := try(b.Refresh(ctx, session.Value, step.changes)).ok(t)
		claims := b.Accepts(next.AccessToken)
		equal(t, []any{claims.Get("role"), claims.Get("sid"), claims.Get("scope")}, []any{step.role, first.ID, "read"})
		equal(t, next.ExpiresIn, 3600)
		equal(t, next.Value == session.Value, false)
		// A retry or a restored tab gets the current token.
		equal(t, try(b.Refresh(ctx, first.Value, nil)).ok(t).Value, next.Value)
		session = next
	}
	try(0, b.End(ctx, b.Alice, session.ID)).inEffect(t)
	try(b.PeekSession(ctx, session.Value)).refused(t, records.ReasonEnded)
	b.Rejects(first.AccessToken, session.AccessToken)
}

func TestAReusedRefreshTokenEndsItsSessionEvenInAPeek(t *testing.T) {
	b := backend.New(t)
	ctx := t.Context()
	session := records.Session{Owner: b.Alice, RetryFor: time.Second, Access: &orders}
	var old, next [2]records.Issued
	for i := range old {
		old[i] = try(b.CreateSession(ctx, session)).ok(t)
		next[i] = try(b.Refresh(ctx, old[i].Value, nil)).ok(t)
	}
	onlyPeeked := try(b.CreateSession(ctx, session)).ok(t)
	try(b.PeekSession(ctx, onlyPeeked.Value)).ok(t)
	b.Pass(time.Second)
	try(b.Refresh(ctx, old[0].Value, nil)).refused(t, records.ReasonCopied)
	try(b.PeekSession(ctx, old[1].Value)).refused(t, records.ReasonCopied)
	for _, stolen := range next {
		try(b.Refresh(ctx, stolen.Value, nil)).refused(t, records.ReasonEnded)
		b.Rejects(stolen.AccessToken)
	}
	try(b.Refresh(ctx, onlyPeeked.Value, nil)).ok(t)
}

func TestALinkIsConsumedOnce(t *testing.T) {
	b := backend.New(t)
	ctx := t.Context()
	request := records.Link{Owner: b.Alice, Purpose: "confirm_email", Data: "a@example.com"}
	link := try(b.CreateLink(ctx, request)).ok(t)
	sibling := try(b.CreateLink(ctx, request)).ok(t)
	equal(t, link.ExpiresAt.Sub(link.CreatedAt), time.Hour)
	equal(t, string(try(b.PeekLink(ctx, "confirm_email", link.Value)).ok(t).Data), `"a@example.com"`)
	results := make(chan result[records.Record], 4)
	for range cap(results) {
		go func() { results <- try(b.ConsumeLink(ctx, "confirm_email", link.Value)) }()
	}
	var owners []string
	for range cap(results) {
		if r := <-results; r.err == nil {
			owners = append(owners, r.value.Owner)
		} else {
			r.refused(t, records.ReasonEnded)
		}
	}
	equal(t, owners, []string{b.Alice})
	try(b.PeekLink(ctx, "confirm_email", sibling.Value)).refused(t, records.ReasonEnded)
}

func TestATokenDoesNotPassForAnotherKind(t *testing.T) {
	b := backend.New(t)
	ctx := t.Context()
	link := try(b.CreateLink(ctx, records.Link{Owner: b.Alice, Purpose: "invite"})).ok(t)
	code := try(b.CreateCode(ctx, records.Code{Owner: b.Alice, Purpose: "reset"})).ok(t)
	session := try(b.CreateSession(ctx, records.Session{Owner: b.Alice})).ok(t)
	for _, token := range []string{link.Value, code.Value, session.Value, ""} {
		for _, purpose := range []string{"", "session", "reset"} {
			try(b.PeekLink(ctx, purpose, token)).refused(t, records.ReasonUnknown)
			try(b.ConsumeLink(ctx, purpose, token)).refused(t, records.ReasonUnknown)
		}
	}
	try(b.PeekSession(ctx, link.Value)).refused(t, records.ReasonUnknown)
	try(b.Refresh(ctx, "", nil)).refused(t, records.ReasonUnknown)
	b.Rejects(link.Value, session.Value)
	equal(t, try(b.List(ctx, b.Alice, records.KindCode)).ok(t), []records.Record{code.Record})
	equal(t, try(b.List(ctx, b.Alice, "invite")).ok(t), []records.Record{link.Record})
}

func TestACodeAllowsFiveGuesses(t *testing.T) {
	b := backend.New(t)
	ctx := t.Context()
	guess := func(wrongGuesses int) result[records.Record] {
		code := try(b.CreateCode(ctx, records.Code{Owner: b.Alice, Purpose: "phone"})).ok(t).Value
		try(b.ConsumeCode(ctx, "phone", b.Bob, code)).refused(t, records.ReasonUnknown)
		for range wrongGuesses {
			try(b.ConsumeCode(ctx, "phone", b.Alice, "")).refused(t, records.ReasonUnknown)
		}
		return try(b.ConsumeCode(ctx, "phone", b.Alice, code[:3]+" "+code[3:]))
	}
	equal(t, guess(4).ok(t).Owner, b.Alice)
	guess(5).refused(t, records.ReasonUnknown)
}

func TestOnlyTheLatestCodeIsValid(t *testing.T) {
	b := backend.New(t)
	ctx := t.Context()
	request := records.Code{Owner: b.Alice, Purpose: "phone"}
	try(b.CreateCode(ctx, request)).ok(t)
	latest := try(b.CreateCode(ctx, request)).ok(t)
	equal(t, try(b.List(ctx, b.Alice, "")).ok(t), []records.Record{latest.Record})
	try(b.ConsumeCode(ctx, "phone", b.Alice, latest.Value)).ok(t)
}

func TestAnAccessTokenExpiresWithItsSessionAndHasALeeway(t *testing.T) {
	b := backend.New(t)
	session := try(b.CreateSession(t.Context(), records.Session{Owner: b.Alice, Lifetime: time.Second, Access: &orders}))
	equal(t, session.ok(t).ExpiresIn, 1)
	b.Pass(time.Second)
	b.Accepts(session.value.AccessToken)
}

func TestSigningOutARefreshTokenEndsItsSession(t *testing.T) {
	b := backend.New(t)
	ctx := t.Context()
	request := records.Session{Owner: b.Alice, Access: &orders}
	session, other := try(b.CreateSession(ctx, request)).ok(t), try(b.CreateSession(ctx, request)).ok(t)
	b.Eventually("the token is signed out", func() bool {
		return errorOf(b.Mesh.SignOut(ctx, authmesh.SignOutRequest{Token: session.Value})) == nil
	})
	b.Rejects(session.AccessToken)
	try(b.Refresh(ctx, session.Value, nil)).refused(t, records.ReasonEnded)
	b.Accepts(other.AccessToken)
}

func TestAnOwnerGetsFiveLinksAnHour(t *testing.T) {
	b := backend.New(t)
	ctx := t.Context()
	link := records.Link{Owner: b.Alice, Purpose: "reset"}
	for range 5 {
		try(b.CreateLink(ctx, link)).ok(t)
	}
	equal(t, try(b.CreateLink(ctx, link)).problem(t, records.ErrTooMany).RetryAfter.Round(time.Hour), time.Hour)
	equal(t, try(b.EndAll(ctx, b.Alice, records.KindLink)).ok(t).Count, 5)
}

func TestTokensExpire(t *testing.T) {
	b := backend.New(t)
	ctx := t.Context()
	key := try(b.CreateAPIKey(ctx, records.APIKey{Owner: b.Alice, Lifetime: time.Second})).ok(t)
	session := try(b.CreateSession(ctx, records.Session{Owner: b.Alice, Lifetime: time.Second})).ok(t)
	link := try(b.CreateLink(ctx, records.Link{Owner: b.Alice, Purpose: "x", Lifetime: time.Second})).ok(t)
	code := try(b.CreateCode(ctx, records.Code{Owner: b.Alice, Purpose: "x", Lifetime: time.Second})).ok(t)
	b.Pass(time.Second)
	b.Rejects(key.Value)
	try(b.PeekSession(ctx, session.Value)).refused(t, records.ReasonExpired)
	try(b.ConsumeLink(ctx, "x", link.Value)).refused(t, records.ReasonExpired)
	try(b.ConsumeCode(ctx, "x", b.Alice, code.Value)).refused(t, records.ReasonUnknown)
	equal(t, len(try(b.List(ctx, b.Alice, "")).ok(t)), 0)
	equal(t, len(try(b.ListWithEnded(ctx, b.Alice, "")).ok(t)), 4)
}

func TestASignOutEndsEarlierTokensAndANewSessionWorksAtOnce(t *testing.T) {
	for _, way := range []string{"EndAll", "ConsumeLink", "SignOutUser", "DeleteOwner"} {
		t.Run(way, func(t *testing.T) {
			b := backend.New(t)
			ctx := t.Context()
			signIn := func(owner string) records.Issued {
				return try(b.CreateSession(ctx, records.Session{Owner: owner, Access: &orders})).ok(t)
			}
			old, bystander := signIn(b.Alice), signIn(b.Bob)
			key := try(b.CreateAPIKey(ctx, records.APIKey{Owner: b.Alice})).ok(t)
			signed := try(b.Sign(ctx, b.Alice, orders, "read")).ok(t)
			equal(t, b.Accepts(signed.AccessToken).HasScope("read"), true)
			b.Accepts(key.Value)
			claims := b.Accepts(old.AccessToken)
			switch way {
			case "EndAll":
				equal(t, try(b.EndAll(ctx, b.Alice, records.KindSession)).inEffect(t).Count, 1)
			case "ConsumeLink":
				link := try(b.CreateLink(ctx, records.Link{Owner: b.Alice, Purpose: "x", Ends: records.KindSession})).ok(t)
				try(b.ConsumeLink(ctx, "x", link.Value)).inEffect(t)
			case "SignOutUser":
				b.Eventually("the user is signed out", func() bool { return errorOf(b.Mesh.SignOutUser(ctx, claims, "")) == nil })
			case "DeleteOwner":
				// An unconfirmed deletion keeps the records, and must be repeated.
				var deleted records.Ended
				b.Eventually("the deletion is confirmed", func() bool {
					var err error
					deleted, err = b.DeleteOwner(ctx, b.Alice)
					return err == nil
				})
				equal(t, deleted.Count, 2)
			}
			fresh := signIn(b.Alice)
			b.Rejects(old.AccessToken, signed.AccessToken)
			try(b.Refresh(ctx, old.Value, nil)).fails(t, records.ErrRefused)
			for _, session := range []records.Issued{fresh, bystander} {
				b.Accepts(session.AccessToken)
				try(b.Refresh(ctx, session.Value, nil)).ok(t)
			}
			if way == "DeleteOwner" {
				b.Rejects(key.Value)
				try(b.Get(ctx, b.Alice, key.ID)).fails(t, records.ErrNotFound)
			} else {
				b.Accepts(key.Value)
			}
		})
	}
}

func TestInvalidArgumentsChangeNothing(t *testing.T) {
	b := backend.New(t)
	ctx := t.Context()
	session := try(b.CreateSession(ctx, records.Session{Owner: b.Alice})).ok(t)
	long := strings.Repeat("x", 5000)
	key := func(key records.APIKey) error { return errorOf(b.CreateAPIKey(ctx, key)) }
	code := func(code records.Code) error { return errorOf(b.CreateCode(ctx, code)) }
	sign := func(access records.Access) error { return errorOf(b.Sign(ctx, b.Alice, access)) }
	for name, err := range map[string]error{
		"no owner":          key(records.APIKey{}),
		"long owner":        key(records.APIKey{Owner: long}),
		"binary owner":      key(records.APIKey{Owner: "\xff"}),
		"long label":        key(records.APIKey{Owner: b.Alice, Label: long}),
		"large data":        key(records.APIKey{Owner: b.Alice, Data: long}),
		"data is not JSON":  key(records.APIKey{Owner: b.Alice, Data: func() {}}),
		"two scopes in one": key(records.APIKey{Owner: b.Alice, Scopes: []string{"a b"}}),
		"nanoseconds":       key(records.APIKey{Owner: b.Alice, Lifetime: 3600}),
		"negative lifetime": key(records.APIKey{Owner: b.Alice, Lifetime: -time.Hour}),
		"no purpose":        code(records.Code{Owner: b.Alice}),
		"reserved purpose":  code(records.Code{Owner: b.Alice, Purpose: "session"}),
		"long lifetime":     code(records.Code{Owner: b.Alice, Purpose: "x", Lifetime: 2 * time.Hour}),
		"misspelled ends":   code(records.Code{Owner: b.Alice, Purpose: "x", Ends: "api_key"}),
		"plural ends":       code(records.Code{Owner: b.Alice, Purpose: "x", Ends: "sessions"}),
		"plural kind":       errorOf(b.EndAll(ctx, b.Alice, "links")),
		"reserved claim":    sign(records.Access{Audience: "a", Claims: map[string]any{"sub": "root"}}),
		"long access":       sign(records.Access{Audience: "a", Lifetime: 25 * time.Hour}),
		"no audience":       errorOf(b.Refresh(ctx, session.Value, &records.Access{})),
		"no kind":           errorOf(b.EndAll(ctx, b.Alice, "")),
		"misspelled kind":   errorOf(b.EndAll(ctx, b.Alice, "api_key")),
		"binary in a query": errorOf(b.DeleteOwner(ctx, "\xff")),
		"NUL in a query":    errorOf(b.List(ctx, "a\x00", "")),
	} {
		if !errors.Is(err, records.ErrInvalid) {
			t.Errorf("%s: %v", name, err)
		}
	}
	try(0, key(records.APIKey{Owner: b.Alice, Scopes: []string{"tokens:sign"}})).fails(t, records.ErrForbidden)
	equal(t, try(b.List(ctx, b.Alice, "")).ok(t), []records.Record{session.Record})
}
