/**
 * Installs Akash's own SDL validator (npm `@akashnetwork/chain-sdk`, 69 MB) for test/real/akash.test.ts.
 *
 * Usage: node scripts/install/akash-sdk.mjs     exit status 0 when it is installed, 1 when it could not be
 *
 * It goes into .heliotrope/akash-sdk, or into the folder that HELIOTROPE_TEST_AKASH names.
 */
import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync } from 'node:fs';
import path from 'node:path';

const NAME = '@akashnetwork/chain-sdk';
const VERSION = '1.0.0-alpha.45';

const folder = path.resolve(
  process.env.HELIOTROPE_TEST_AKASH ?? path.join(import.meta.dirname, '../../.heliotrope/akash-sdk'),
);
const entry = path.join(folder, 'node_modules', NAME, 'dist/cjs/index.cjs');

/** @returns {string | undefined} its CommonJS entry point, if it is installed */
export const findAkashSdk = () => (existsSync(entry) ? entry : undefined);

if (import.meta.main ?? process.argv[1] === import.meta.filename) {
  if (findAkashSdk() === undefined) {
    mkdirSync(folder, { recursive: true });
    const args = ['install', '--prefix', '.', '--ignore-scripts', '--no-audit', '--no-fund', `${NAME}@${VERSION}`];
    spawnSync('npm', args, { cwd: folder, stdio: 'inherit', shell: process.platform === 'win32' });
  }
  const found = findAkashSdk();
  process.stdout.write(`${found === undefined ? `npm could not install ${NAME}.` : `${NAME}: ${found}`}\n`);
  process.exitCode = found === undefined ? 1 : 0;
}
