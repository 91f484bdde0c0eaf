// Checks one token again and again: `watch.mjs URL SECRET TOKEN [CA_FILE]`. Prints each change of the answer, and when the token was last
// accepted, in milliseconds since the Unix epoch.

import { readFileSync } from 'node:fs';

import { follow, Refused } from 'authmesh';

const [url, secret, token, ca] = process.argv.slice(2);
const claims = JSON.parse(Buffer.from(token.split('.')[1], 'base64url'));
const mesh = follow(url, { client: 'orders-api', secret, whenBlind: 'deny', tls: ca && { ca: readFileSync(ca) } });
let [last, accepted] = ['', 0];
setInterval(() => {
  // Before the check, which cannot accept later than it ends.
  const now = Date.now();
  let answer = 'accepted';
  try {
    mesh.check(token, claims);
    accepted = now;
  } catch (error) {
    if (!(error instanceof Refused)) throw error;
    answer = error.reason;
  }
  if (answer !== last) console.log(`${answer} ${accepted}`);
  last = answer;
}, 5);
