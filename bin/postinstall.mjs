/** npm's `postinstall` script: installs Node 26 and ONNX Runtime where they are missing (`runtime.mjs`). */
import { existsSync } from 'node:fs';
import path from 'node:path';
import { installNode, installOnnxRuntime, ROOT } from './runtime.mjs';

// `npm install --global GIT_URL` runs this in a clone without dependencies first (scripts/build/prepare.mjs).
const isBareClone = existsSync(path.join(ROOT, 'web')) && !existsSync(path.join(ROOT, 'node_modules'));

if (!isBareClone) {
  const options = { cwd: (process.env.npm_config_global !== 'true' && process.env.npm_config_local_prefix) || ROOT };
  try {
    await installNode(options);
    await installOnnxRuntime(options);
  } catch (error) {
    process.stderr.write(`error: ${error.message}\n`);
    process.exitCode = 1;
  }
}
