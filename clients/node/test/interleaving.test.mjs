// Interleaves misses, revocations, claim pointers, sign-outs and reconnects. `SEED=7` repeats one run.

import assert from 'node:assert/strict';
import { it } from 'node:test';

import { mark, SECOND, setUp, unreachable, until } from './scripted.mjs';

const SEEDS = process.env.SEED ? [Number(process.env.SEED)] : [1, 2, 3, 4, 5, 6];
const STEPS = 250;

/** A linear congruential generator of integers below a limit. */
function createRandom(seed) {
  let state = seed;
  return (limit) => {
    state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0;
    return Math.floor((state / 2 ** 32) * limit);
  };
}

for (const seed of SEEDS) {
  it(`accepts no token after its revocation, and refuses no valid token (seed ${seed})`, async (t) => {
    const { clock, node, mesh, deliver, ask } = await setUp(t, { cacheSize: 6 });
    const random = createRandom(seed);
    const pick = (list) => list[random(list.length)];
    // Revoked users make room for new ones, so most tokens stay valid.
    const users = ['u0', 'u1', 'u2', 'u3'];
    const [revoked, delivered, everyone] = [new Set(), new Set(), [...users]];
    const [held, pending, violations, seen] = [[], new Set(), [], new Set()];
    // The node is slow to learn of revocations, and accepts every token.
    node.onCall = (call) => (call.body.subject ? call.signOut([mark(call.body.subject)]) : held.push(call));

    const revokeWith = (send) => async () => {
      const index = random(users.length);
      const user = users[index];
      users[index] = `u${everyone.length}`;
      everyone.push(users[index]);
      revoked.add(user);
      await send(user);
      delivered.add(user);
    };
    const request = () => {
      const user = pick(random(2) ? users : everyone.slice(-8));
      const options = pick([{}, {}, {}, { maxAge: 0 }, { maxAge: 5000 }, { whenBlind: 'deny' }]);
      const done = ask(`${user}.${random(2)}`, options).then((verdict) => {
        const isRefused = verdict !== 'accepted' && verdict !== 'unavailable';
        if (verdict === 'accepted' ? delivered.has(user) : isRefused && !revoked.has(user)) {
          violations.push(`${user}: ${verdict}`);
        }
        seen.add(verdict);
        pending.delete(done);
      });
      pending.add(done);
    };
    const respond = () => {
      const [call] = held.splice(random(held.length), 1);
      if (call) pick([call.accept, call.accept, call.accept, () => unreachable(call)])();
    };
    const byStream = revokeWith((user) => deliver({ marks: [mark(user)] }));
    const byClaim = revokeWith((user) => deliver({ marks: [mark(`/${user}:${user}`)], claims: [`/${user}:`] }));
    const bySignOut = revokeWith((subject) => mesh.signOut({ subject }));
    const byReconnect = revokeWith((user) => {
      node.endStreams();
      return deliver({ marks: [mark(user)] });
    });
    const wait = () => clock.jumpWall(25 * SECOND);
    const rare = [byStream, byStream, byClaim, byClaim, bySignOut, bySignOut, byReconnect, wait, wait];

    for (let step = 0; step < STEPS; step++) {
      await pick(random(8) ? [request, respond] : rare)();
      await clock.advance(0);
    }
    await until(() => {
      for (const call of held.splice(0)) call.accept();
      return pending.size === 0;
    });
    assert.deepEqual(violations, []);
    assert.ok(seen.has('accepted') && seen.has('revoked'));
  });
}
