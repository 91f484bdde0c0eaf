// Runs the controllers of the manual's page about NestJS with tokens from @nestjs/jwt.

import { execFile } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { it } from 'node:test';
import { promisify } from 'node:util';

import { compile } from './compile.mjs';

const SCRIPT = `${process.env.MANUAL}/../tests/support/tools/own_tokens.py`;

it('a sign-out holds on two instances', async () => {
  const page = readFileSync(`${process.env.MANUAL}/services/nestjs.md`, 'utf8');
  mkdirSync('own-tokens');
  for (const [, file, code] of page.matchAll(/```ts\n\/\/ src\/(\w+\.controller\.ts)\n(.*?)```/gs)) {
    writeFileSync(`own-tokens/${file}`, code);
  }
  await compile('own-tokens.mts');
  await promisify(execFile)('python3', [SCRIPT, 'service', 'sub', process.execPath, 'own-tokens.mjs']);
});
