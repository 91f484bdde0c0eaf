//! Names of claims, and the settings that use them.

use crate::config::tests::*;

#[test]
fn claims_have_names_and_json_pointers() {
    let text = "claims = [\"tenant=/org_id\", \"roles=/https:~1~1shop.example~1roles\"]\n";
    let loaded = load(text);
    let claims = &loaded.config.issuers[0].claims;
    let names: Vec<&str> = claims.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(names, ["tenant", "roles"]);
    let loaded = file("").loaded(&[("AUTHMESH_ISSUERS_0_CLAIMS", "tenant=/org_id,roles=/groups")]);
    assert_eq!(loaded.config.issuers[0].claims[1], ("roles".into(), "/groups".into()));
    for (text, problem) in [
        ("\"tenant\"", "4: issuers[0].claims[0] has no \"=\""),
        ("\"tenant=org_id\"", "4: issuers[0].claims[0] has an invalid path"),
        ("\"Tenant=/org_id\"", "4: issuers[0].claims[0] has an invalid name"),
        ("\"a=/a, b=/b\"", "4: issuers[0].claims contains several claims"),
        ("[\"a=/a\", \"a=/b\"]", "4: issuers[0].claims[1] names a claim twice"),
    ] {
        file(&format!("claims = {text}")).assert_rejected(problem);
    }
}

#[test]
fn a_claim_that_is_named_by_a_url_needs_escaped_slashes() {
    let roles = |pointer: &str| file(&format!("claims = \"roles={pointer}\""));
    roles("/https://example.com/roles").assert_warning("4: issuers[0].claims[0] will match nothing");
    for pointer in ["/https:~1~1example.com~1roles", "/realm_access/roles"] {
        assert_eq!(roles(pointer).warnings(&[]), [""; 0]);
    }
}

#[test]
fn headers_and_routes_use_names_that_an_issuer_has() {
    let issuer = "claims = \"tenant=/org\"\n";
    let server = |headers: &str| file(&format!("{issuer}[server]\nclaim_headers = {headers}"));
    let names = server("[\"tenant\", \"roles=X-Auth-Request-Groups\"]").loaded(&[]);
    let names = names.config.server.identity_headers();
    assert_eq!(names[7..], ["X-Auth-Tenant", "X-Auth-Request-Groups"]);
    for (headers, problem) in [
        ("\"plan\"", "6: server.claim_headers[0] uses a name that no issuer has"),
        (
            "\"tenant=Host\"",
            "6: server.claim_headers[0] is a header that HTTP or proxies use",
        ),
        ("\"tenant=X Y\"", "6: server.claim_headers contains several names"),
        (
            "\"tenant=x_auth.subject\"",
            "6: server.claim_headers[0] uses the same header as server.headers.subject",
        ),
        (
            "[\"tenant\", \"roles=X-Auth-Tenant\"]",
            "6: server.claim_headers[1] uses the same header as",
        ),
        ("\"/org\"", "6: server.claim_headers[0] is not the name of a claim"),
    ] {
        server(headers).assert_rejected(problem);
    }
    let route = |claims: &str| file(&format!("{issuer}[[routes]]\npath = \"/\"\nclaims = {claims}"));
    route("[\"tenant=Acme, Inc.\", \"roles=admin\"]").loaded(&[]);
    route("\"plan=5\"").assert_rejected("7: routes[0].claims[0] uses a name that no issuer has");
    for odd in ["\"tenant\"", "\"tenant=\"", "\"=acme\""] {
        route(odd).assert_rejected("7: routes[0].claims[0] is not a claim with a value");
    }
}
