// Runs the controllers of the manual's page about NestJS with tokens from @nestjs/jwt.

import { execFile } from 'node:child_process';
import { it } from 'node:test';
import { promisify } from 'node:util';

import { compile, copyPageSources } from './compile.mjs';
import { OWN_TOKENS_SCRIPT } from './support.mjs';

it('a sign-out holds on two instances', async () => {
  copyPageSources('own-tokens');
  await compile('own-tokens.mts');
  await promisify(execFile)('python3', [OWN_TOKENS_SCRIPT, 'service', 'sub', process.execPath, 'own-tokens.mjs']);
});
