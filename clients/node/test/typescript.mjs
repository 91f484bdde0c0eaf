import { rmSync, writeFileSync } from 'node:fs';
import { readFile } from 'node:fs/promises';

import { stop, transform } from 'esbuild';

/** Imports a TypeScript file of this folder, which Node.js 20 cannot do by itself. */
export async function importTypeScript(name) {
  const options = { loader: 'ts', tsconfigRaw: { compilerOptions: { experimentalDecorators: true } } };
  const { code } = await transform(await readFile(new URL(name, import.meta.url)), options);
  await stop();
  const compiled = new URL(`${name}.${process.pid}.mjs`, import.meta.url);
  writeFileSync(compiled, code);
  return import(compiled).finally(() => rmSync(compiled));
}
