// Times calls of the client library for Node.js. See mod.rs.

import { createInterface } from 'node:readline';
import { follow } from '../../../../clients/node/lib/index.js';

const mesh = follow(process.env.NODE, { client: 'orders-api', secret: process.env.SECRET });
const actions = {
  Verify: ({ items }) => mesh.verify(items[0]),
  RevokeSession: ({ issuer, items }) => mesh.signOut({ issuer, session: items[0], tokensOnly: true }),
  SignOut: ({ issuer, owner }) => mesh.signOut({ issuer, subject: owner }),
};

await mesh.ready();
for await (const line of createInterface({ input: process.stdin })) {
  const call = JSON.parse(line);
  const startedAt = performance.now();
  await actions[call.action](call);
  console.log((performance.now() - startedAt) / 1000);
}
mesh.close();
