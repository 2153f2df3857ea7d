/**
 * Finds ShellCheck, which checks the scripts that `heliotrope deploy` writes, and offers to install Debian's package.
 *
 * Usage: node scripts/install/shellcheck.mjs     exit status 0 if it is available, otherwise 1
 */
import { succeeds } from './conda.mjs';
import { installPackage } from './debian.mjs';

/** @returns {boolean} */
export const hasShellCheck = () => succeeds('shellcheck', '--version');

if (import.meta.main) {
  if (!hasShellCheck()) installPackage('shellcheck', 'the tests of deployment scripts');
  const isFound = hasShellCheck();
  console.log(isFound ? 'ShellCheck is installed.' : 'No ShellCheck: its tests are skipped.');
  process.exitCode = isFound ? 0 : 1;
}
