/**
 * Finds the C++ compiler with which python/tests/gpu_trace builds its fake GPU, and offers to install Debian's.
 *
 * Usage: node scripts/install/compiler.mjs     exit status 0 if it is available, otherwise 1
 */
import { succeeds } from './conda.mjs';
import { installPackage } from './debian.mjs';

/** @returns {boolean} */
export const hasCompiler = () => succeeds('c++', '--version');

// Node 20 has no `import.meta.main`, and an error message of the benchmark names this script.
if (import.meta.main ?? process.argv[1] === import.meta.filename) {
  if (!hasCompiler()) installPackage('g++', 'the traced GPU of the tests and of `bench gpu-trace`');
  const isFound = hasCompiler();
  console.log(isFound ? 'A C++ compiler is installed.' : 'No C++ compiler: the tests on the traced GPU are skipped.');
  process.exitCode = isFound ? 0 : 1;
}
