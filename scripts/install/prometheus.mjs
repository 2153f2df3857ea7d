/**
 * Finds Prometheus for the metrics test, and offers to install Debian's package if it is missing.
 *
 * Usage: node scripts/install/prometheus.mjs     exit status 0 if it is available, otherwise 1
 */
import { existsSync } from 'node:fs';
import path from 'node:path';
import { installPackage } from './debian.mjs';

/** The path of the executable. HELIOTROPE_PROMETHEUS overrides it. */
export function findPrometheus() {
  const folders = (process.env.PATH ?? '').split(path.delimiter);
  return [process.env.HELIOTROPE_PROMETHEUS, ...folders.map((folder) => path.join(folder, 'prometheus'))].find(
    (file) => file && existsSync(file),
  );
}

if (import.meta.main ?? process.argv[1] === import.meta.filename) {
  if (findPrometheus() === undefined) installPackage('prometheus', 'the test of metrics');
  const found = findPrometheus();
  process.stdout.write(
    found === undefined
      ? 'No Prometheus: its test is skipped. Install it, or set HELIOTROPE_PROMETHEUS to its path.\n'
      : `Prometheus: ${found}\n`,
  );
  process.exitCode = found === undefined ? 1 : 0;
}
