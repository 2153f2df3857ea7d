/**
 * Lints, type-checks and tests the Python code. Tests that need PyTorch run only after `npm run pytorch`.
 *
 * Usage: node scripts/test/python-tests.mjs [pytest's arguments]     exit status 0 when all pass
 */
import { spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { hasModules, hasTorch, preparePython } from '../install/python.mjs';

const cwd = path.resolve(import.meta.dirname, '../../python');
// The models are small and several islands share the machine, so more PyTorch threads would only contend.
const env = { ...process.env, OMP_NUM_THREADS: '1' };

/** The optional libraries that the package imports. mypy treats a missing one as `Any`. */
const OPTIONAL = ['lightning', 'safetensors', 'tokenizers', 'torch', 'transformers'];
/** The strict rules that such an `Any` would break. */
const ALLOW_ANY = [
  '--allow-subclassing-any',
  '--allow-untyped-decorators',
  '--no-warn-return-any',
  '--no-warn-unused-ignores',
];

/**
 * @param {readonly string[]} more arguments for pytest; if there are any, only pytest runs
 * @returns {{passed: number, failed: number, skipped: number}}
 */
export function testPython(more = []) {
  const python = preparePython('', ['pytest', 'ruff', 'mypy']);
  if (python === undefined) return { passed: 0, failed: 1, skipped: 0 };
  const total = { passed: 0, failed: 0, skipped: 0 };
  const check = (title, ...args) => {
    process.stdout.write(`\n— ${title}\n`);
    total[spawnSync(python, args, { cwd, env, stdio: 'inherit' }).status === 0 ? 'passed' : 'failed']++;
  };
  if (more.length === 0) {
    check('lint of all Python files (ruff)', '-m', 'ruff', 'check', '..');
    check('format of the Python package and examples (ruff)', '-m', 'ruff', 'format', '--check', '.', '../../examples');
    check('types of the Python package (mypy)', '-m', 'mypy', ...(hasModules(OPTIONAL) ? [] : ALLOW_ANY));
    check('docs/reference/python.md is up to date', 'scripts/write_reference.py', '--check');
  }
  process.stdout.write(`\n— tests of the Python package (pytest)${hasTorch() ? '' : ', without PyTorch'}\n`);
  const scratch = mkdtempSync(path.join(tmpdir(), 'heliotrope-pytest-'));
  const results = path.join(scratch, 'results.xml');
  spawnSync(python, ['-m', 'pytest', `--junitxml=${results}`, ...more], { cwd, env, stdio: 'inherit' });
  try {
    const suite = /<testsuite [^>]*>/.exec(readFileSync(results, 'utf8'))[0];
    const [tests, failures, errors, skipped] = ['tests', 'failures', 'errors', 'skipped'].map((name) =>
      Number(new RegExp(` ${name}="(\\d+)"`).exec(suite)[1]),
    );
    total.passed += tests - failures - errors - skipped;
    total.failed += failures + errors;
    total.skipped += skipped;
  } catch {
    total.failed++;
  }
  rmSync(scratch, { recursive: true, force: true });
  return total;
}

if (import.meta.main ?? process.argv[1] === import.meta.filename) {
  const { passed, failed, skipped } = testPython(process.argv.slice(2));
  process.stdout.write(`\n${passed} passed, ${failed} failed${skipped > 0 ? `, ${skipped} skipped` : ''}\n`);
  process.exitCode = failed === 0 ? 0 : 1;
}
