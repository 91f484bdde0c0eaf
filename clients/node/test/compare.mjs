// Compares the package with what nodes said of the same tokens. Standard input: the tokens with their claims; then messages
// of a node, and after some of them an answer for each token, 1 if it is valid.

import { createInterface } from 'node:readline';

// The table is not exported, so the script loads it by its path.
const { Table } = await import(new URL('stream/table.js', import.meta.resolve('authmesh')));

let [table, tokens, pairs] = [undefined, undefined, 0];
for await (const line of createInterface({ input: process.stdin })) {
  const input = JSON.parse(line);
  tokens ??= input.tokens;
  if (input.message) {
    table ??= new Table(input.message.key);
    table.apply(input.message);
  }
  for (const [at, answer] of [...(input.answers ?? '')].entries()) {
    const reason = table.judge(...tokens[at]);
    if ((answer === '1') !== !reason) {
      throw new Error(`after ${pairs} pairs: ${reason ?? 'accepted'}, unlike the node: ${JSON.stringify(tokens[at])}`);
    }
    pairs += 1;
  }
}
console.log(`${pairs} pairs agree`);
