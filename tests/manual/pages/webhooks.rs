//! The webhook handlers of the manual.

use authmesh_manual_tests::Reader;
use authmesh_test_support::manual::block;

use super::assert_order;

/// Passes each event to its handler, and prints the status of a matching token before and after. The events have the
/// members that each provider's SDK or documentation declares.
const EVENTS: &str = r#"
const events = [
  [clerk, (id) => ({ type: "session.created", data: { id } }), "sid"],
  [clerk, (id) => ({ type: "session.revoked", data: { id } }), "sid"],
  [clerk, (id) => ({ type: "user.deleted", data: { id } }), "sub"],
  [workos, (id) => ({ event: "session.revoked", data: { id } }), "sid"],
  [workos, (id) => ({ event: "user.deleted", data: { id } }), "sub"],
  [auth0, (id) => ({ type: "user.deleted", data: { object: { user_id: id } } }), "sub"],
  [okta, (id) => ({ data: { events: [{ eventType: "user.lifecycle.suspend", target: [{ type: "User", id }] }] } }), "sub"],
  [supabase, (id) => ({ type: "DELETE", schema: "auth", table: "sessions", old_record: { id } }), "sid"],
  [supabase, (id) => ({ type: "DELETE", schema: "auth", table: "users", old_record: { id } }), "sub"],
];
for (const [index, [handler, event, claim]] of events.entries()) {
  const id = `id-${index}`;
  const issued = await fetch("http://127.0.0.1:8600/token", { method: "POST", body: new URLSearchParams({ [claim]: id }) });
  const headers = { authorization: `Bearer ${(await issued.text()).trim()}` };
  const status = async () => (await fetch("http://127.0.0.1:8400/verify", { headers })).status;
  const before = await status();
  await handler(event(id));
  console.log(handler.name, before, await status());
}"#;

#[tokio::test]
async fn webhooks_of_providers_revoke_their_tokens() {
    let handlers = block("docs/providers/webhooks.md", "export async function clerk").text;
    let printed = Reader::new("webhooks_of_providers_revoke_their_tokens")
        .run("export AUTHMESH_ADMIN_TOKEN=only-for-this-test")
        .run("server authmesh 8400 <<< 'exec authmesh serve --dev'")
        .run(&format!(
            "cat > webhooks.mjs <<'CODE'\n{handlers}{EVENTS}\nCODE\nnode webhooks.mjs"
        ))
        .printed()
        .await;
    let expected = "clerk 200 200\nclerk 200 401\nclerk 200 401\nworkos 200 401\nworkos 200 401\nauth0 200 401\n\
                    okta 200 401\nsupabase 200 401\nsupabase 200 401\n";
    assert_order(&printed, &[expected]);
}
