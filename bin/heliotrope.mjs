#!/usr/bin/env node
/** `heliotrope`: runs the program on Node 26. An installed package runs `dist/`; a clone runs its sources. */
import { existsSync } from 'node:fs';
import path from 'node:path';
import { become } from './become.mjs';
import { CACHE_FOLDER, findNode, installNode, installOnnxRuntime, ROOT } from './runtime.mjs';

function fail(message) {
  process.stderr.write(`error: ${message}\n`);
  process.exit(1);
}

// In a clone `dist/` is left over from the last `npm pack` and may be stale. Packages have no `web/`.
const isClone = existsSync(path.join(ROOT, 'web'));
const entry = path.join(ROOT, isClone ? 'src/cli/main.ts' : 'dist/cli/main.js');
if (isClone && !existsSync(path.join(ROOT, 'node_modules')))
  fail(`the dependencies of ${ROOT} are not installed. Run \`npm ci\` in that folder.`);
if (!existsSync(entry))
  fail(
    `${ROOT} was installed without its build, because npm did not run the package's \`prepare\` script.\n` +
      'Install it again without --ignore-scripts, or from a tarball that `npm pack` made in a clone.',
  );

// Both are present, unless install scripts were disabled or Node has been downgraded since.
await installNode({ retry: false }).catch((error) => fail(error.message));
// Many commands work without it. The others report that it is missing.
await installOnnxRuntime({ retry: false }).catch((error) => process.stderr.write(`warning: ${error.message}\n`));

become(findNode(), ['--disable-warning=ExperimentalWarning', entry, ...process.argv.slice(2)], {
  ...process.env,
  // A run starts several processes, which would otherwise each compile the same files.
  NODE_COMPILE_CACHE: process.env.NODE_COMPILE_CACHE ?? path.join(CACHE_FOLDER, 'node'),
});
