// Interleaves misses, revocations, claim pointers, sign-outs, key changes, clears, reconnects and moves between nodes.
// `SEED=7` repeats one run.

import assert from 'node:assert/strict';
import { it } from 'node:test';

import {
  createRandom,
  deliverTo,
  HOUR,
  mark,
  move,
  SECOND,
  setUpPair,
  unreachable,
  until,
  verdict,
} from './scripted.mjs';

const SEEDS = process.env.SEED ? [Number(process.env.SEED)] : [1, 2, 3, 4, 5, 6];
const STEPS = 400;

for (const seed of SEEDS) {
  it(`serves no revoked token or withdrawn result, and refuses no valid token (seed ${seed})`, async (t) => {
    const { clock, nodes, mesh } = await setUpPair(t, { cacheSize: 6 });
    // The stream is at the first node.
    const deliver = (message) => {
      nodes[1].publish(message);
      return deliverTo(mesh, nodes[0], message);
    };
    // One tag for each of two signing keys.
    let tags = ['a', 'b'];
    let changes = 0;
    await deliver({ tags });
    const random = createRandom(seed);
    const pick = (list) => list[random(list.length)];
    // Revoked users make room for new ones, so most tokens stay valid.
    const users = ['u0', 'u1', 'u2', 'u3'];
    const [revoked, delivered, everyone] = [new Set(), new Set(), [...users]];
    const [held, pending, violations, seen] = [[], new Set(), [], new Set()];
    // The nodes are slow to learn of revocations, and accept every token. The claims show what a result rests on.
    const onCall = (call) => {
      if (call.body.subject) return call.signOut([mark(call.body.subject)]);
      const tag = tags[call.body.token.at(-1)];
      held.push({ ...call, accept: () => call.accept({ claims: { tag }, tag, tag_ttl_ms: HOUR }) });
    };
    for (const node of nodes) node.onCall = onCall;
    const withdrawn = [];
    const ask = (token, options) => {
      const forbidden = [...withdrawn];
      const checkTag = ({ tag }) => forbidden.includes(tag) && violations.push(`${token}: rests on ${tag}`);
      return verdict(mesh.verify(token, options).then(checkTag));
    };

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
      nodes[0].endStreams();
      return deliver({ marks: [mark(user)] });
    });
    const replaceTags = async (keys, send) => {
      const old = keys.map((key) => tags[key]);
      tags = tags.map((tag, key) => (keys.includes(key) ? `tag ${changes++}` : tag));
      await send({ tags });
      withdrawn.push(...old);
    };
    const changeKey = () => replaceTags([random(2)], deliver);
    const clear = () => replaceTags([0, 1], deliver);
    const moveStream = () =>
      replaceTags(pick([[], [0], [0, 1]]), async (message) => {
        nodes[1].publish(message);
        await move(mesh, ...nodes);
        nodes.reverse()[1].publish(message);
      });
    const wait = () => clock.jumpWall(25 * SECOND);
    const rare = [byStream, byStream, byClaim, byClaim, bySignOut, bySignOut, byReconnect, wait, wait];
    rare.push(changeKey, clear, moveStream);

    for (let step = 0; step < STEPS; step++) {
      await pick(random(8) ? [request, respond] : rare)();
      await clock.advance(1);
    }
    await until(() => {
      for (const call of held.splice(0)) call.accept();
      return pending.size === 0;
    });
    assert.deepEqual(violations, []);
    assert.ok(seen.has('accepted'));
    assert.ok(seen.has('revoked'));
    assert.ok(withdrawn.length > 0);
    assert.ok(mesh.status().hits > 0);
  });
}
