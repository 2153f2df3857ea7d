/**
 * actionlint, which checks the GitHub Actions workflows.
 *
 * Usage: node scripts/install/actionlint.mjs     installs it if it is missing; exit status 0 when it is available
 */
import { condaProgram, installFromConda, succeeds } from './conda.mjs';

/** @returns {string | undefined} */
export const findActionlint = () =>
  [condaProgram('actionlint'), 'actionlint'].find((program) => succeeds(program, '-version'));

if (import.meta.main) {
  if (findActionlint() === undefined) installFromConda('actionlint');
  const found = findActionlint();
  console.log(found === undefined ? 'actionlint is missing: the workflows are not checked.' : `actionlint: ${found}`);
  process.exitCode = found === undefined ? 1 : 0;
}
