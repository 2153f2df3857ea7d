/**
 * nginx, Caddy and Squid for the proxy tests in test/real. Offers to install missing Debian packages.
 *
 * Usage: node scripts/install/proxies.mjs     exit status 0 when all are installed
 */
import { existsSync } from 'node:fs';
import path from 'node:path';
import { installPackage } from './debian.mjs';

const PROXIES = ['nginx', 'caddy', 'squid'];

export const findProxy = (name) =>
  [...(process.env.PATH ?? '').split(path.delimiter), '/usr/sbin']
    .map((folder) => path.join(folder, name))
    .find((file) => existsSync(file));

if (import.meta.main ?? process.argv[1] === import.meta.filename) {
  const missing = () => PROXIES.filter((name) => findProxy(name) === undefined);
  for (const name of missing()) installPackage(name, 'the tests with real proxies');
  process.stdout.write(
    missing().length === 0 ? 'nginx, Caddy and Squid are installed.\n' : `Missing: ${missing().join(', ')}.\n`,
  );
  process.exitCode = missing().length === 0 ? 0 : 1;
}
