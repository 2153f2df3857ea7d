/**
 * Lints, type-checks and tests the Python code.
 *
 * Usage: node scripts/test/python-tests.mjs [pytest's arguments]     with arguments, only pytest runs
 */
import { existsSync } from 'node:fs';
import path from 'node:path';
import { PYTHON } from '../install/python.mjs';
import { installPyTorch } from '../install/pytorch.mjs';
import { forksOf } from './fork-server.ts';
import { check, FAILED, IS_CI, runTests } from './steps.ts';
import { pytestResults, summarize } from './tally.ts';

const cwd = path.resolve(import.meta.dirname, '../../python');

/** Starts one fork server for vitest and pytest. With HELIOTROPE_PYTHON, they use different Pythons. */
export function shareForkServer() {
  if (process.env.HELIOTROPE_PYTHON === undefined && existsSync(PYTHON)) forksOf(PYTHON);
}

/** @returns {Promise<import('./tally.ts').Results[]>} */
export async function checkPython() {
  const python = (title, ...args) => check(title, [PYTHON, ...args], { cwd });
  return [
    await python('lint of all Python files (ruff)', '-m', 'ruff', 'check', '..'),
    await python(
      'format of the Python package and examples (ruff)',
      '-m',
      'ruff',
      'format',
      '--check',
      '.',
      '../examples',
    ),
    await python('types of the Python package (mypy)', '-m', 'mypy'),
    await python('the Python reference is current', 'scripts/write_reference.py', '--check'),
  ];
}

/** @type {(args?: readonly string[], live?: boolean) => Promise<import('./tally.ts').Results>} */
export const testPython = (args = [], live = false) =>
  runTests(
    'tests of the Python package (pytest)',
    (report) => [PYTHON, '-m', 'pytest', `--junitxml=${report}`, '-o', 'junit_family=xunit1', ...args],
    pytestResults,
    // The models are small and several islands share the machine, so more PyTorch threads would only contend.
    { cwd, live, env: { ...process.env, OMP_NUM_THREADS: '1' } },
  );

if (import.meta.main) {
  const args = process.argv.slice(2);
  const results = installPyTorch()
    ? [...(args.length === 0 ? await checkPython() : []), await testPython(args, true)]
    : [FAILED];
  const { text, isOk } = summarize(results, IS_CI);
  process.stdout.write(text);
  process.exitCode = isOk ? 0 : 1;
}
