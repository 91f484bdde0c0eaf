// Fills every view of the status page with a day's ordinary events, and checks it on a phone and on a desktop:
// `node layout.mjs SETUP`. SETUP is JSON with a node's admin `url` and `credential`, its `forwardAuth` URL, the Basic
// credentials of a `follower`, an `issuer` with the `tokens` of the users "user-0" to "user-19" and a token with a
// `wrongAudience`, the `peerAddress` of another node, and the process ID of `redis`, which this script kills. If SETUP
// names a folder as `screenshots`, a picture of each view is saved there.
import assert from "node:assert/strict";
import { join } from "node:path";
import { browser } from "./browser.mjs";

const setup = JSON.parse(process.argv[2]);
const { url, credential, forwardAuth, issuer, tokens, screenshots } = setup;
const WIDTHS = [390, 1280];
const USER_AGENT =
  "Mozilla/5.0 (Macintosh; Intel Mac OS X 10_15_7) AppleWebKit/537.36 (KHTML, like Gecko) Safari/537.36";

async function admin(path, body) {
  const request = body ? { method: "POST", body: JSON.stringify(body) } : {};
  const response = await fetch(`${url}/v1/${path}`, { ...request, headers: { Authorization: `Bearer ${credential}` } });
  assert.equal(response.status, 200, path);
  return response.json();
}

async function verify(token, path, status) {
  const headers = {
    "X-Forwarded-Method": "POST",
    "X-Forwarded-Host": "payments.eu-central.example.com",
    ...(path && { "X-Forwarded-Uri": path }),
    "X-Forwarded-For": "2001:db8:85a3:8d3:1319:8a2e:370:7348",
    "User-Agent": USER_AGENT,
    ...(token && { Authorization: `Bearer ${token}` }),
  };
  const response = await fetch(`${forwardAuth}/verify`, { headers });
  assert.equal(response.status, status, await response.text());
}

/** Returns the number of requests that were rejected. */
async function causeEvents() {
  for (const token of [...tokens, ...tokens, ...tokens]) await verify(token, "/v2/orders", 200);
  const reasons = [
    "left the company",
    "laptop stolen at the airport, see ticket SEC-20417",
    "password found in a leak",
  ];
  for (let user = 0; user < 12; user++) {
    await admin("revocations", {
      subject: `user-${user}`,
      issuer,
      by: "security-on-call@example.com",
      why: reasons[user % 3],
    });
  }
  const rejected = [
    [tokens[0], "/v2/orders", 401],
    [tokens[1], "/v2/orders", 401],
    [setup.wrongAudience, "/v2/orders/48213/items", 401],
    [tokens[19], "/v2/merchants/refunds", 403],
    [tokens[19], null, 400],
    [null, "/v2/orders", 401],
    ["undefined", "/v2/customers/me", 401],
  ];
  for (const request of rejected) await verify(...request);
  return rejected.length;
}

/** Runs in the browser. Lists what is out of sight, and the ordinary words that are split across lines. */
function findLayoutFaults() {
  const faults = [];
  const width = document.documentElement.clientWidth;
  if (document.documentElement.scrollWidth > width) faults.push("the page scrolls sideways");
  for (const element of document.querySelectorAll("th, td, dd, input, select, button, nav a")) {
    const box = element.getBoundingClientRect();
    const limit = Math.min(width, element.closest(".scroll, .card")?.getBoundingClientRect().right ?? width);
    const overflows = element.matches("td, dd") && element.scrollWidth > element.clientWidth + 1;
    if (box.right > limit + 1 || overflows) faults.push(`out of sight: ${element.dataset.name ?? element.textContent}`);
  }
  const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  for (let text = texts.nextNode(); text; text = texts.nextNode()) {
    for (const { 0: word, index } of text.data.matchAll(/[\p{L}\d]+/gu)) {
      const range = document.createRange();
      range.setStart(text, index);
      range.setEnd(text, index + word.length);
      const lines = new Set([...range.getClientRects()].map((box) => Math.round(box.top)));
      if (word.length <= 20 && lines.size > 1) faults.push(`split: ${word}`);
    }
  }
  return [...new Set(faults)];
}

const page = await browser.newPage({ colorScheme: "light" });
const faults = [];
page.on("pageerror", (error) => faults.push(error.message));

async function checkLayout(name) {
  for (const width of WIDTHS) {
    await page.setViewportSize({ width, height: 800 });
    faults.push(...(await page.evaluate(findLayoutFaults)).map((fault) => `${name} at ${width} px: ${fault}`));
    if (screenshots) await page.screenshot({ path: join(screenshots, `${name}-${width}.png`), fullPage: true });
  }
}

const visited = new Set();
const main = page.getByRole("main");
const row = (hasText) => main.getByRole("row").filter({ hasText }).first();

/** Opens a view, and waits for a row with this text. */
async function open(view, rowText) {
  visited.add(view);
  await page.getByRole("navigation").getByRole("link", { name: view }).click();
  await page.getByRole("heading", { name: view, level: 1 }).waitFor();
  await row(rowText).waitFor();
}

const streams = new AbortController();
try {
  await page.goto(url);
  await page.getByLabel("Credential").waitFor();
  await checkLayout("sign-in");
  const warnings = (await admin("trail")).events.filter((event) => event.message.includes("admin API"));
  assert.deepEqual(warnings, [], "opening the page is no failed attempt");
  await page.getByLabel("Credential").fill(credential);
  await page.getByRole("button", { name: "Sign in" }).click();

  const following = { headers: { Authorization: `Basic ${btoa(setup.follower)}` }, signal: streams.signal };
  const responses = await Promise.all([1, 2].map(() => fetch(`${forwardAuth}/follow?v=1`, following)));
  const rejectedCount = await causeEvents();

  await open("Revocations", "left the company");
  const { marks } = await admin("marks/explain", { subject: "user-7", issuer });
  const hash = marks[0].scope.slice(0, 12);
  await row(hash).waitFor();
  assert.equal(new Set(await main.locator("td code").allInnerTexts()).size, 12, "each user has another hash");
  await page.getByLabel("Value").fill("user-7");
  await page.getByLabel("Issuer").selectOption(issuer);
  await page.getByRole("button", { name: "Look up" }).click();
  await main.getByText(hash).nth(1).waitFor();
  await checkLayout("revocations");

  await open("Rejections", "/v2/merchants/refunds");
  await page.getByLabel("Token").fill(setup.wrongAudience);
  await page.getByRole("button", { name: "Explain" }).click();
  await main.getByText("accepted audiences").waitFor();
  await checkLayout("rejections");

  await open("Cache misses", "storefront-web");
  await checkLayout("cache-misses");
  await open("Issuers", issuer);
  await checkLayout("issuers");
  await open("Nodes", setup.peerAddress);
  await checkLayout("nodes");

  await open("Routes and followers", "finance-approver or administrator");
  const followerCells = await row("orders-api").getByRole("cell").allInnerTexts();
  assert.deepEqual(followerCells.slice(0, 3), ["orders-api", String(responses.length), "127.0.0.1"]);
  await checkLayout("routes");

  await open("Audit trail", "whom: user-11");
  await checkLayout("audit-trail");
  const { height } = await main.getByRole("table").boundingBox();
  assert.ok(height / (await main.getByRole("row").count()) < 100, `the audit trail is ${height} px high`);

  await open("Overview", "storefront-web");
  // The node takes a sample every 10 s.
  await page.locator(".tile", { hasText: "Rejections" }).getByText(`${rejectedCount} in the last hour`).waitFor();
  const counts = await page.locator('td[data-name="Last hour"]').allInnerTexts();
  assert.equal(
    counts.reduce((sum, count) => sum + Number(count), 0),
    rejectedCount,
  );
  const providerCalls = await page.locator(".tile", { hasText: "Provider calls" }).locator("b").innerText();
  assert.ok(Number(providerCalls) < tokens.length, `JWTs cause no calls, but the page counts ${providerCalls}`);
  await main.getByText("This node is healthy").waitFor();
  await checkLayout("overview");
  assert.deepEqual(await main.getByRole("button").allInnerTexts(), ["Sign a user out"]);
  assert.equal(visited.size, await page.getByRole("navigation").getByRole("link").count(), "a view is not tested");

  process.kill(setup.redis, "SIGKILL");
  await main.getByText(/becomes blind in \d+/).waitFor();
  await main.getByText("This node is degraded").waitFor();
  await checkLayout("overview-without-redis");
  const { members } = await admin("members");
  assert.ok(
    members.every((member) => !member.registered && member.version && member.address),
    JSON.stringify(members),
  );

  // The page shows the node's list, whatever else the report says, and also kinds that it does not know.
  // Its charts count stale-serve.
  const health = await admin("health");
  const problem = { ...health.problems[0], kind: "new", subject: issuer, summary: "something new is wrong" };
  let problems = [];
  await page.route("**/v1/health*", (route) =>
    route.fulfill({ json: { ...health, status: "ok", blind_in_seconds: null, problems } }),
  );
  const history = await admin("history");
  const first = history.samples[0];
  const samples = [first, { ...first, at: first.at + 10, stale: first.stale + 50 }];
  await page.route("**/v1/history?after=0", (route) => route.fulfill({ json: { ...history, samples } }));
  await page.route(/v1\/history\?after=[1-9]/, (route) => route.fulfill({ json: { ...history, samples: [] } }));
  await page.reload();
  await page.locator(".tile", { hasText: "Checks per second" }).getByText("50 in the last hour").waitFor();
  await main.getByText("This node is healthy.").waitFor();
  assert.equal(await page.locator(".problem").count(), 0);
  problems = [{ ...problem, severity: "warning" }];
  await open("Issuers", "Something new is wrong");
  await checkLayout("issuers-with-a-problem");
  await open("Overview", "storefront-web");
  await page.locator(".problem", { hasText: issuer }).getByText(problem.remedy).waitFor();
  await checkLayout("overview-with-a-warning");

  await page.getByRole("button", { name: "Sign a user out" }).click();
  await page.locator("input[name=value]:focus").waitFor();
  assert.deepEqual(faults, []);
} finally {
  streams.abort();
  await browser.close();
}
