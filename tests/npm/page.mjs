// Uses the status page in a real browser, as an operator would: `node page.mjs SETUP`, where SETUP is JSON with the
// one-time `link`, the `credential`, the `token` of the user mallory, and the URL `verify` of another node.
import assert from "node:assert/strict";
import { createServer } from "node:http";
import { browser } from "./browser.mjs";

const { link, credential, token, verify } = JSON.parse(process.argv[2]);
const node = new URL(link).origin;
const ask = (path, body) => fetch(`${node}/v1/${path}`, { method: body ? "POST" : "GET", headers: { Authorization: `Bearer ${credential}` }, body: body && JSON.stringify(body) }).then((answer) => answer.json());

try {
  // Without a session there is a form, and no data.
  const stranger = await browser.newContext();
  const closed = await stranger.newPage();
  await closed.goto(node);
  await closed.getByRole("heading", { name: "Sign in" }).waitFor();
  await closed.getByLabel("Credential").fill("not-the-credential-of-this-node");
  await closed.getByRole("button", { name: "Sign in" }).click();
  await closed.getByText("not an admin credential").waitFor();

  // The link signs in once, and its code leaves the address.
  const context = await browser.newContext();
  const page = await context.newPage();
  const elsewhere = [];
  page.on("request", (request) => { if (new URL(request.url()).origin !== node) elsewhere.push(request.url()); });
  page.on("dialog", () => assert.fail("a text has become a script"));
  await page.goto(link);
  await page.getByText("This node is healthy.").waitFor();
  assert.equal(new URL(page.url()).hash, "");
  await closed.goto("about:blank");
  await closed.goto(link);
  await closed.getByRole("heading", { name: "Sign in" }).waitFor();

  // A cache that an operator has turned off shows.
  await ask("cache/limit", { max_age_seconds: 0, for_seconds: 600 });
  await page.getByText("cache limited to 0 s").waitFor();
  await page.getByRole("navigation").getByRole("link", { name: "Cache misses" }).click();
  await page.getByText("this node verifies every token on every request").waitFor();

  // In an emergency, all caches are emptied from here.
  await page.getByRole("button", { name: "Clear caches…" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Clear" }).click();
  await page.getByText("every node verifies each token again").waitFor();
  assert.equal((await ask("stats")).verdicts, 0);

  // A revocation by the command line appears, and its text stays text.
  const markup = '<img src="x" onerror="alert(1)">';
  await ask("revocations", { subject: "alice", why: markup, by: "<b>on call</b>" });
  await page.getByRole("link", { name: "Revocations" }).click();
  await page.getByText(markup).waitFor();
  assert.equal(await page.locator("main img, main b").count(), 0);

  // Revoking from the page asks first, and says who refuses.
  await page.getByLabel("Value").fill("mallory");
  await page.getByLabel("Reason").fill("seen in a leak");
  await page.getByRole("button", { name: "Revoke…" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Revoke" }).click();
  await page.getByText("Revoked user mallory on all nodes.").waitFor();
  assert.equal((await fetch(verify, { headers: { Authorization: `Bearer ${token}` } })).status, 401);

  // A whole tenant: the node asks back, and says how far it reaches.
  await page.getByLabel("Target").selectOption("claim");
  await page.getByLabel("Value").fill("org_acme");
  await page.getByRole("button", { name: "Revoke…" }).click();
  await page.getByRole("dialog").getByText("in this node’s cache will be rejected").waitFor();
  await page.getByRole("dialog").getByRole("button", { name: "Revoke" }).click();
  await page.getByText(/Revoked .*org_acme on all nodes/).waitFor();

  // Why was this user refused, and who revoked her? By her name, and by her token.
  await page.getByRole("link", { name: "Rejections" }).click();
  await page.getByLabel("User").fill("mallory");
  await page.getByRole("button", { name: "Look up" }).click();
  await page.getByText("mallory is revoked.").waitFor();
  await page.getByText("revoked by admin").waitFor();
  await page.getByLabel("Token").fill(token);
  await page.getByRole("button", { name: "Explain" }).click();
  await page.getByText("This node rejects the token.").waitFor();
  await page.getByText(/Revoked by admin.*seen in a leak/).waitFor();
  assert.equal(await page.getByLabel("Token").inputValue(), "");

  // Which client costs most? And how are the others?
  await page.getByRole("navigation").getByRole("link", { name: "Cache misses" }).click();
  await page.getByText("of all cache misses").waitFor();
  await page.getByRole("link", { name: "Nodes" }).click();
  await page.getByText("2 of 2 nodes are live").waitFor();
  await page.getByRole("link", { name: "Audit trail" }).click();
  await page.getByText("whom: mallory").first().waitFor();

  // Another site in the same browser can do nothing, although browsers send the cookie to every port of a host.
  const other = createServer((_, response) => response.setHeader("Content-Type", "text/html").end("<p>hello</p>")).listen(0, "127.0.0.1");
  await new Promise((resolve) => other.once("listening", resolve));
  const attack = await context.newPage();
  await attack.goto(`http://127.0.0.1:${other.address().port}/`);
  await attack.evaluate((url) => fetch(url, { method: "POST", mode: "no-cors", credentials: "include", body: '{"subject":"bob"}' }).catch(() => {}), `${node}/v1/revocations`);
  other.close();
  assert.deepEqual((await ask("marks/explain", { subject: "bob" })).marks, []);

  await page.getByRole("button", { name: "Sign out" }).click();
  await page.getByRole("heading", { name: "Sign in" }).waitFor();
  await page.reload();
  await page.getByRole("heading", { name: "Sign in" }).waitFor();
  assert.deepEqual(elsewhere, []);
} finally {
  await browser.close();
}
