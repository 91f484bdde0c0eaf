//! Opaque tokens that are bound (RFC 9449 section 6.2, RFC 8705 section 3.2): nodes share the binding with the
//! response.

use authmesh_core::possession::{Presentation, RequestUri, Scheme};
use authmesh_core::{AuthMesh, Level, VerifyError};
use serde_json::json;

use super::provider::{Response, SECOND, UpstreamSetup, active_with};
use crate::support::{Holder, Request, START, pass};

const URI: &str = "https://api.example.com/";

async fn present(mesh: &AuthMesh, holder: &Holder, token: &str, jti: &str) -> Result<Level, VerifyError> {
    let request = Request {
        token,
        method: "GET",
        uri: URI,
        at: START,
        jti,
    };
    let proof = holder.proof(&request);
    let presentation = Presentation::new(token, Scheme::Dpop)
        .proofs([&proof])
        .request("GET", RequestUri::absolute(URI));
    mesh.verifier()
        .verify_with_proof(&presentation)
        .await
        .map(|answer| answer.level)
}

#[tokio::test(start_paused = true)]
async fn an_opaque_token_is_bound_on_every_node() {
    let setup = UpstreamSetup::new();
    let holder = Holder::new();
    let reply = active_with(json!({"cnf": holder.cnf(), "token_type": "DPoP"}));
    setup.provider.set_response("bound", Response::Active(reply));
    let a = setup.node("a").await;
    let b = setup.node("b").await;
    let mut levels = Vec::new();
    for (n, mesh) in [&a, &a, &b, &b].into_iter().enumerate() {
        assert_eq!(mesh.verifier().verify("bound").await.unwrap_err(), VerifyError::Bound);
        levels.push(present(mesh, &holder, "bound", &n.to_string()).await.unwrap());
        let foreign = present(mesh, &Holder::new(), "bound", "x").await.unwrap_err();
        assert_eq!(foreign.code(), "invalid_dpop_proof");
        assert_eq!(mesh.verifier().verify("bound").await.unwrap_err(), VerifyError::Bound);
    }
    assert_eq!(setup.provider.calls(), 1, "the answer is shared, not the proof");
    assert_eq!(
        levels,
        [Level::L1; 4],
        "the refused call before it brought the verdict into memory"
    );
    // The same holds while the provider is down.
    setup.provider.go_down();
    pass(301 * SECOND).await;
    assert_eq!(a.verifier().verify("bound").await.unwrap_err(), VerifyError::Bound);
}

#[tokio::test(start_paused = true)]
async fn a_binding_that_is_not_understood_is_refused() {
    let (setup, mesh) = UpstreamSetup::with_node().await;
    for (n, more) in [
        json!({"cnf": {}}),
        json!({"cnf": {"jwk": {"kty": "EC"}}}),
        json!({"cnf": "0ZcOCORZNYy-DWpqq30jZyJGHTN0d2HglBV3uiguA4I"}),
        // It says that the token is bound, but not to which key.
        json!({"token_type": "DPoP"}),
        json!({"typ": "dpop", "cnf": {"x5t#S256": "0ZcOCORZNYy-DWpqq30jZyJGHTN0d2HglBV3uiguA4I"}}),
    ]
    .into_iter()
    .enumerate()
    {
        let token = format!("odd-{n}");
        setup.provider.set_active(&token, more.clone());
        let refused = mesh.verifier().verify(&token).await.unwrap_err();
        assert_eq!(refused.code(), "unsupported_binding", "{more}");
    }
    setup.provider.set_active("plain", json!({"token_type": "Bearer"}));
    mesh.verifier().verify("plain").await.unwrap();
}

/// The token's own claims count as well: an answer that omits `cnf`, or has `null`, does not make it a bearer token.
#[tokio::test(start_paused = true)]
async fn a_provider_cannot_remove_the_tokens_own_binding() {
    use base64::Engine as _;
    let (setup, mesh) = UpstreamSetup::with_node().await;
    let holder = Holder::new();
    let other = Holder::new();
    let part = |value: serde_json::Value| base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(value.to_string());
    let claims = json!({"iss": super::provider::ISSUER, "aud": "api", "cnf": holder.cnf()});
    let token = format!("{}.{}.AA", part(json!({"alg": "ES256"})), part(claims));
    for (n, (more, code)) in [
        (json!({}), "bound"),
        (json!({"cnf": holder.cnf()}), "bound"),
        (json!({"cnf": other.cnf()}), "unsupported_binding"),
    ]
    .into_iter()
    .enumerate()
    {
        let mut reply = active_with(more);
        if n == 0 {
            // `active_with` removes members that are `null`, but this one has to be there.
            reply.claims = String::from_utf8(reply.claims)
                .unwrap()
                .replacen('{', "{\"cnf\":null,", 1)
                .into_bytes();
        }
        setup.provider.set_response(&token, Response::Active(reply));
        mesh.verifier().invalidate(&token).await.unwrap();
        let refused = mesh.verifier().verify(&token).await.unwrap_err();
        assert_eq!(refused.code(), code, "{n}");
    }
}
