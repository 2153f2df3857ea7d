/**
 * Finds PostgreSQL for the store tests, and offers to install Debian's package if it is missing.
 *
 * Usage: node scripts/install/postgres.mjs     exit status 0 if it is available, otherwise 1
 */
import { existsSync, readdirSync } from 'node:fs';
import path from 'node:path';
import { installPackage } from './debian.mjs';

/** The folder that contains `initdb` and `postgres`. HELIOTROPE_POSTGRES overrides it. */
export function findPostgres() {
  const debian = '/usr/lib/postgresql';
  const versions = existsSync(debian) ? readdirSync(debian).toSorted((a, b) => Number(b) - Number(a)) : [];
  const folders = [
    process.env.HELIOTROPE_POSTGRES,
    ...versions.map((version) => path.join(debian, version, 'bin')),
    ...(process.env.PATH ?? '').split(path.delimiter),
  ];
  return folders.find((folder) => folder && existsSync(path.join(folder, 'initdb')));
}

if (import.meta.main ?? process.argv[1] === import.meta.filename) {
  if (findPostgres() === undefined) installPackage('postgresql', 'the tests of the store');
  const found = findPostgres();
  process.stdout.write(
    found === undefined
      ? 'No PostgreSQL: its tests are skipped. Install it, or set HELIOTROPE_POSTGRES to its bin folder.\n'
      : `PostgreSQL: ${found}\n`,
  );
  process.exitCode = found === undefined ? 1 : 0;
}
