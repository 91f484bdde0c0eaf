package authmesh

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestTheMiddlewareRespondsAsInRFC6750(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	for _, test := range []struct {
		authorization, scope string
		script               script
		status               int
		header, value, body  string
	}{
		{"bearer  alice ", "write", replyWith(nil), 200, "WWW-Authenticate", "", "alice"},
		{"", "write", hangUp, 401, "WWW-Authenticate", "Bearer", `"error":"missing"`},
		{"Basic alice", "write", hangUp, 401, "WWW-Authenticate", "Bearer", `"error":"missing"`},
		{
			"Bearer alice", "writ", hangUp, 403,
			"WWW-Authenticate", `Bearer error="insufficient_scope", scope="read writ"`, `"error":"insufficient_scope"`,
		},
		{
			"Bearer bob", "write", inactive("revoked"), 401,
			"WWW-Authenticate", `Bearer error="invalid_token", error_description="the token is revoked"`,
			`{"error":"revoked","error_description":"the token is revoked"}`,
		},
		{"Bearer bob", "write", respond(401, ""), 503, "Retry-After", "1", `"error":"unavailable"`},
	} {
		node.setVerify(test.script)
		request, response := httptest.NewRequest("GET", "/", nil), httptest.NewRecorder()
		request.Header.Set("Authorization", test.authorization)
		authenticate := RequireToken(f, Scopes("read"), Scopes(test.scope))
		authenticate(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			claims, _ := FromContext(r.Context())
			w.Write([]byte(claims.Subject()))
		})).ServeHTTP(response, request)
		expectEqual(t, "status", response.Code, test.status)
		expectEqual(t, test.header, response.Header().Get(test.header), test.value)
		expectContains(t, response.Body, test.body)
	}
}

// serveWith sends a request with these header lines through the middleware. The handler writes the accepted token.
func serveWith(verifier Verifier, headers string, options ...Option) *httptest.ResponseRecorder {
	request := httptest.NewRequest("GET", "/", nil)
	for line := range strings.Lines(headers) {
		name, value, _ := strings.Cut(line, ":")
		request.Header.Add(name, strings.TrimSpace(value))
	}
	recorder := httptest.NewRecorder()
	RequireToken(verifier, options...)(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, ok := FromContext(r.Context()); !ok {
			fmt.Fprint(w, "anonymous")
		}
		fmt.Fprint(w, TokenFromContext(r.Context()))
	})).ServeHTTP(recorder, request)
	return recorder
}

func TestTheMiddlewareRejectsInvalidOptions(t *testing.T) {
	for want, options := range map[string][]Option{
		"is not a scope":       {Scopes(""), Scopes("read write"), Scopes(`"`), Scopes("\r\n")},
		"at least one value":   {RolesAny(), ClaimAny("tenant"), ClaimAll("", "a"), RolesAll(), Scopes()},
		"is negative":          {StreamGrace(-1)},
		"an anonymous request": {Scopes("read"), RolesAll("admin")},
		"name for a cookie":    {Cookie(""), Cookie("a=b")},
		"https URL":            {ResourceMetadata(""), ResourceMetadata("/a"), ResourceMetadata(`https://a.test/"`)},
	} {
		for _, option := range options {
			func() {
				defer func() { expectContains(t, recover(), want) }()
				RequireToken(nil, option, Optional())
			}()
		}
	}
}

func TestRequiredClaimsAgreeWithTheVectors(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	for i, v := range readVectors[[]struct {
		Claim   json.RawMessage
		Value   string
		Matches bool
	}](t, "required_claims") {
		node.setVerify(replyWith(object{"claims": object{"a": v.Claim}, "blind": false}))
		_, err := f.Verify(t.Context(), fmt.Sprint(i), ClaimAny("a", v.Value))
		expectEqual(t, fmt.Sprintf("%s matches %s", v.Value, v.Claim), err == nil, v.Matches)
	}
}

func TestAllRequirementsApplyAndNamedClaimsComeFirst(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	node.setVerify(replyWith(object{
		"claims": object{"roles": []string{"a", "b"}, "tenant": "own", "plan": "own", "SCOPE": "read"},
		"named":  object{"tenant": "named", "plan": nil},
	}))
	f.expect("alice", nil, RolesAll("a", "b"), RolesAny("c", "b"), ClaimAny("tenant", "named"))
	for _, unmet := range []Option{
		RolesAll("a", "c"), RolesAny("c"), RolesAny(), RolesAll(), Scopes(),
		ClaimAny("tenant", "own"), ClaimAny("plan", "own"), Scopes("read"),
	} {
		f.expect("alice", ErrScope, RolesAny("a"), unmet, RolesAny("b"))
		expectEnd(t, f.watch("alice", unmet), ErrScope)
	}
}

func TestChallengesNameTheResourceMetadata(t *testing.T) {
	const parameter = `resource_metadata="https://a.test/m"`
	node := newNode(t)
	node.setVerify(replyWith(object{"blind": false}))
	f := followNode(t, node)
	options := []Option{ResourceMetadata("https://a.test/m"), RolesAny("admin")}
	challenge := func(headers string) string {
		return serveWith(f.Mesh, headers, options...).Header().Get("WWW-Authenticate")
	}
	expectEqual(t, "no token", challenge(""), "Bearer "+parameter)
	expectEqual(t, "no role", challenge("Authorization: Bearer a"), `Bearer error="insufficient_scope", `+parameter)
	expectContains(t, challenge("Authorization: Bearer a b"), `", `+parameter)
	expectEqual(t, "rejections", f.Status().Rejections.String(), `{"insufficient_claims":1,"invalid":1}`)
}

func TestTheTokenIsFoundAsInForwardAuth(t *testing.T) {
	node := newNode(t)
	f := followNode(t, node)
	node.setVerify(func(w http.ResponseWriter, r *http.Request, reply object) {
		user, exp := splitToken(reply["names"].([]string)[0])
		switch reply["claims"].(object)["exp"] = exp; user {
		case "expired":
			inactive("expired")(w, r, reply)
		case "unknown":
			respond(503, `{"reason":"could_not_ask"}`)(w, r, reply)
		default:
			replyWith(nil)(w, r, reply)
		}
	})
	const header, protocol = "\nAuthorization: Bearer ", "\nSec-WebSocket-Protocol: "
	// The fixture stands for a service's own wrapper.
	for _, verifier := range []Verifier{f.Mesh, f} {
		for _, test := range [][2]string{
			{"", "anonymous"},
			{"Cookie: s=; s=a:b; S=ann" + protocol + "feed", "anonymous"},
			{header + "expired", "401"},
			{header + "a b", "401"},
			{protocol + "feed, Bearer" + protocol + "ann, chat", "ann"},
			{protocol + "bearer", "401"},
			{protocol + "bearer, ann, bearer, ben", "401"},
			{protocol + "bearer, ann" + header + "ann", "401"},
			{`Cookie: a=b; s="ann"`, "ann"},
			{"Cookie: s=ann" + header + "ann", "ann"},
			{"Cookie: s=ann.2; s=expired" + header + "ann.1", "ann.1"},
			{"Cookie: s=expired; s=ann.1; s=ann.3; s=ann.2", "ann.3"},
			{"Cookie: s=ann" + header + "expired", "401"},
			{"Cookie: s=ben" + header + "ann", "401"},
			{"Cookie: s=expired.1; s=expired.2", "401"},
			{"Cookie: s=ann; s=unknown", "503"},
			{"Cookie: s=ann.1; s=ann.2; s=ann.3; s=ann.4; s=ann.5", "401"},
		} {
			result := serveWith(verifier, test[0], Optional(), Cookie("s"), WebSocketSubprotocol())
			got := result.Body.String()
			if result.Code != http.StatusOK {
				got = fmt.Sprint(result.Code)
			}
			expectEqual(t, test[0], got, test[1])
		}
		expectEqual(t, "without the options", serveWith(verifier, "Cookie: s=ann"+protocol+"bearer, ann").Code, 401)
		twoUsers := serveWith(verifier, "Cookie: s=ann; s=ben", Cookie("s"), ClaimAny("sub", "ben"))
		expectEqual(t, "two users, of whom one has the claim", twoUsers.Code, 401)
	}
}

func TestAMalformedBearerTokenIsNotAnonymous(t *testing.T) {
	request := httptest.NewRequest("GET", "/", nil)
	request.Header.Set("Authorization", "Bearer\talice")
	recorder := httptest.NewRecorder()
	RequireToken(followNode(t, newNode(t)), Optional())(http.NotFoundHandler()).ServeHTTP(recorder, request)
	expectEqual(t, "status", recorder.Code, http.StatusUnauthorized)
}
