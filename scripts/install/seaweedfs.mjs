/**
 * SeaweedFS, the S3 server of the tests and benchmarks.
 *
 * Usage: node scripts/install/seaweedfs.mjs     installs it if it is missing; exit status 0 when it is available
 */
import { existsSync } from 'node:fs';
import path from 'node:path';
import { condaProgram, installFromConda } from './conda.mjs';

/** The path of its executable, `weed`. HELIOTROPE_SEAWEEDFS overrides it. */
export function findSeaweedFs() {
  const folders = [path.dirname(condaProgram('seaweedfs')), ...(process.env.PATH ?? '').split(path.delimiter)];
  return [process.env.HELIOTROPE_SEAWEEDFS, ...folders.map((folder) => path.join(folder, 'weed'))].find(
    (file) => file && existsSync(file),
  );
}

if (import.meta.main) {
  if (findSeaweedFs() === undefined) installFromConda('seaweedfs');
  const found = findSeaweedFs();
  console.log(
    found === undefined
      ? 'No SeaweedFS: the tests that need S3 are skipped. Install micromamba, or set HELIOTROPE_SEAWEEDFS to the path of `weed`.'
      : `SeaweedFS: ${found}`,
  );
  process.exitCode = found === undefined ? 1 : 0;
}
