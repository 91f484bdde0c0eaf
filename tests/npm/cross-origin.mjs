// Calls a service from a page at another origin: `node cross-origin.mjs SETUP`, where SETUP is JSON with the `allowed` origin,
// an `other` origin, the URL `api` of the proxy, a valid `token` of alice, an `expired` one, and the manual's `code` that opens
// a WebSocket.
import assert from "node:assert/strict";
import { browser } from "./browser.mjs";

const { allowed, other, api, token, expired, code } = JSON.parse(process.argv[2]);

// Runs in the page. The method and the header each make the browser send a preflight request.
async function put({ api, token }) {
  const response = await fetch(api, { method: "PUT", credentials: "include", headers: { Authorization: `Bearer ${token}` } });
  return { status: response.status, challenge: response.headers.get("WWW-Authenticate"), body: await response.json() };
}

// Runs in the page.
function greet({ code, token }) {
  const socket = new Function("token", `return ${code}`)(token);
  return new Promise((resolve) => {
    socket.onopen = () => socket.send("hello");
    socket.onmessage = ({ data }) => resolve({ protocol: socket.protocol, data });
    socket.onclose = ({ code }) => resolve({ closed: code });
  });
}

try {
  const page = await browser.newPage();
  await page.goto(allowed);
  const rejection = await page.evaluate(put, { api, token: expired });
  assert.equal(rejection.status, 401);
  assert.match(rejection.challenge, /error="invalid_token".*expired/);
  assert.equal(rejection.body.status, 401);
  assert.equal((await page.evaluate(put, { api, token })).body.method, "PUT");

  assert.deepEqual(await page.evaluate(greet, { code, token }), { protocol: "feed.v1", data: "hello, alice" });
  assert.deepEqual(await page.evaluate(greet, { code, token: expired }), { closed: 1006 });

  await page.goto(other);
  await assert.rejects(page.evaluate(put, { api, token }), /Failed to fetch/);
} finally {
  await browser.close();
}
