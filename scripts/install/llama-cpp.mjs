/**
 * Installs the llama.cpp binaries of node-llama-cpp into `.heliotrope/llama-cpp` (several hundred MB). Tests use them
 * as an independent reader of exported GGUF files.
 */
import { spawnSync } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import path from 'node:path';

const folder = path.resolve(import.meta.dirname, '../../.heliotrope/llama-cpp');
mkdirSync(folder, { recursive: true });
// The install scripts would rebuild llama.cpp; the prebuilt binaries are enough.
const args = ['install', '--prefix', folder, '--no-save', '--ignore-scripts', 'node-llama-cpp@3.22.1'];
const { status } = spawnSync('npm', args, { stdio: 'inherit', shell: process.platform === 'win32' });
if (status === 0) process.stdout.write(`llama.cpp is in ${folder}\n`);
else process.stderr.write('error: npm could not install node-llama-cpp. It needs a connection to the npm registry.\n');
process.exitCode = status === 0 ? 0 : 1;
