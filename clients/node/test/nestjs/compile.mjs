import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { promisify } from 'node:util';

const TSC = createRequire(import.meta.url).resolve('typescript/bin/tsc');
const FLAGS =
  '--strict --skipLibCheck --isolatedModules --experimentalDecorators --emitDecoratorMetadata --module nodenext';

/** Writes the files that the manual's page puts into `src` into a new folder. */
export function copyPageSources(folder) {
  const page = readFileSync(`${process.env.MANUAL}/services/nestjs.md`, 'utf8');
  mkdirSync(folder);
  for (const [, file, code] of page.matchAll(/```ts\n\/\/ src\/(\S+)\n(.*?)```/gs)) {
    writeFileSync(`${folder}/${file}`, code);
  }
}

/** Compiles TypeScript in place, with the settings of `nest new`. */
export async function compile(...files) {
  const args = [TSC, ...FLAGS.split(' '), '--lib', 'esnext', '--types', 'node', ...files];
  await promisify(execFile)(process.execPath, args).catch(({ stdout }) => assert.fail(stdout));
}
