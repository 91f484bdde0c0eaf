// The service of the tutorial. It knows nothing about tokens: nginx and authmesh have checked them.
import { createServer } from "node:http";

async function signOut(subject) {
  const answer = await fetch("http://127.0.0.1:8500/v1/revocations", {
    method: "POST",
    headers: { authorization: `Bearer ${process.env.AUTHMESH_ADMIN_TOKEN}` },
    body: JSON.stringify({ subject: decodeURIComponent(subject), exact: true, why: "signed out everywhere" }),
  });
  if (!answer.ok) throw new Error(`authmesh answered ${answer.status}: ${await answer.text()}`);
  const receipt = await answer.json();
  if (!receipt.succeeded) throw new Error(receipt.failure);
  return receipt.state;
}

createServer(async (request, response) => {
  const subject = request.headers["x-auth-subject"];
  if (request.method !== "POST" || request.url !== "/sign-out") {
    response.end(`hello, ${subject}\n`);
    return;
  }
  try {
    response.end(`signed out everywhere: ${await signOut(subject)}\n`);
  } catch (error) {
    console.error(error);
    // The caller cannot repeat this request if its token is already revoked.
    response.writeHead(503).end("the sign-out failed: other devices may still be signed in\n");
  }
}).listen(3000, "127.0.0.1");
