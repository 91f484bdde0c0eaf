import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { createRequire } from 'node:module';
import { promisify } from 'node:util';

const TSC = createRequire(import.meta.url).resolve('typescript/bin/tsc');
const FLAGS =
  '--strict --skipLibCheck --isolatedModules --experimentalDecorators --emitDecoratorMetadata --module nodenext';

/** Compiles TypeScript in place, with the settings of `nest new`. */
export async function compile(...files) {
  const args = [TSC, ...FLAGS.split(' '), '--lib', 'esnext', '--types', 'node', ...files];
  await promisify(execFile)(process.execPath, args).catch(({ stdout }) => assert.fail(stdout));
}
