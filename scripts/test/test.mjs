/**
 * Runs every check of the project and ends with one line that counts them all: `N passed, N failed`. A check that is
 * not a test runner (lint, types, dependency rule, schema) counts as one test.
 *
 * Usage: node scripts/test/test.mjs [--soak | --real] [vitest's arguments]
 *
 * --soak   all seeds of the randomized tests, models above 2 GiB, and the chaos run
 * --real   tests against third-party programs that take long to install
 */
import { spawn } from 'node:child_process';
import { globSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { BUNDLED_CLI } from './bundle-cli.ts';

const words = process.argv.slice(2);
const suite = ['--soak', '--real'].find((flag) => words.includes(flag));
const vitestArguments = words.filter((word) => word !== suite);
const total = { passed: 0, failed: 0, skipped: 0 };
const env = { ...process.env, TEST_CLI: BUNDLED_CLI, ...(suite === '--soak' ? { HELIOTROPE_SOAK: '1' } : {}) };

/**
 * @param {string} title
 * @param {readonly string[]} commandLine
 * @param {{live?: boolean}} options `live`: show the output as it comes, not as one block at the end
 * @returns {Promise<{isOk: boolean, output: string}>}
 */
function run(title, [command, ...args], { live = false } = {}) {
  const startMs = performance.now();
  if (live) process.stdout.write(`\n— ${title}\n`);
  const to = live ? 'inherit' : 'pipe';
  const options = { env, stdio: ['ignore', to, to] };
  // On Windows the programs of npm packages are batch files, which only a shell starts.
  const child =
    process.platform === 'win32'
      ? spawn([command, ...args.map((word) => `"${word}"`)].join(' '), { ...options, shell: true })
      : spawn(command, args, options);
  let output = '';
  const collect = (data) => {
    output += data;
  };
  for (const stream of [child.stdout, child.stderr]) stream?.on('data', collect);
  child.on('error', (error) => collect(`${command} could not be started: ${error.message}\n`));
  return new Promise((resolve) =>
    child.on('close', (status) => {
      const seconds = Math.round((performance.now() - startMs) / 1000);
      process.stdout.write(`\n— ${title}: ${status === 0 ? 'done' : 'FAILED'} in ${seconds} s\n${output}`);
      resolve({ isOk: status === 0, output });
    }),
  );
}

/** @type {(title: string, commandLine: readonly string[]) => Promise<void>} */
async function check(title, commandLine) {
  total[(await run(title, commandLine)).isOk ? 'passed' : 'failed']++;
}

/** Tests that need a missing program are skipped, so a failed installation is not a failed test. */
async function installPrograms() {
  await run('Chromium for the browser tests', ['node', 'scripts/install/chromium.mjs']);
  await run('PostgreSQL for the store tests', ['node', 'scripts/install/postgres.mjs']);
  await run('Servers for the meter tests', ['node', 'scripts/install/meter-servers.mjs']);
  await run('Prometheus for the metrics test', ['node', 'scripts/install/prometheus.mjs']);
  await run('kustomize and schemas for the manifest tests', ['node', 'scripts/install/kubernetes.mjs']);
  await run('actionlint for the workflow test', ['node', 'scripts/install/actionlint.mjs']);
  if (suite !== '--real') return;
  await run('PyTorch for the engine tests', ['node', 'scripts/install/pytorch.mjs']);
  await run('lm-eval for the task tests', ['node', 'scripts/install/lm-eval.mjs']);
  await run('Home Assistant', ['node', 'scripts/install/home-assistant.mjs']);
  await run('pymodbus for the Modbus tests', ['node', 'scripts/install/modbus-server.mjs']);
  await run("Akash's SDL validator", ['node', 'scripts/install/akash-sdk.mjs']);
  await run('OpenLEADR for the OpenADR tests', ['node', 'scripts/install/openadr-vtn.mjs']);
  await run('mutter and Xvfb for the idle detection tests', ['node', 'scripts/install/desktops.mjs']);
  await run('Wine and Node for the Windows tests', ['node', 'scripts/install/wine.mjs']);
  await run('Python and PyTorch for the Windows tests', ['node', 'scripts/install/wine-python.mjs']);
}

async function build() {
  await check('the dashboard builds (vite)', ['node', 'scripts/build/build-web.mjs']);
  await check('the CLI bundles (rolldown)', ['node', 'scripts/test/bundle-cli.ts']);
}

async function checkSource() {
  await check('lint and format (biome)', ['biome', 'check', '--error-on-warnings', '.']);
  await check('types (tsc)', ['tsc', '--noEmit']);
  await check('types of the dashboard (svelte-check)', ['npm', 'run', 'types', '--workspace', 'web']);
  await check('import rules (dependency-cruiser)', ['node', 'scripts/test/check-dependencies.mjs']);
  await check('published schemas are current', ['node', 'scripts/generate/write-schema.ts', '--check']);
  await check('generated references are current', ['node', 'scripts/generate/write-reference.ts', '--check']);
  await check('the API reference is current', ['node', 'scripts/generate/write-api-reference.ts', '--check']);
  await check('compiled kernels are current', ['node', 'scripts/generate/build-kernels.mjs', '--check']);
}

async function testPython() {
  const { isOk, output } = await run('the Python package', ['node', 'scripts/test/python-tests.mjs']);
  const [, passed = 0, failed = 0, skipped = 0] =
    /^(\d+) passed, (\d+) failed(?:, (\d+) skipped)?$/m.exec(output) ?? [];
  total.passed += Number(passed);
  total.failed += Math.max(Number(failed), isOk ? 0 : 1);
  total.skipped += Number(skipped);
}

/** @param {readonly string[]} selection projects and files, as arguments of vitest */
async function testTypeScript(selection) {
  const scratch = mkdtempSync(path.join(tmpdir(), 'heliotrope-test-'));
  const results = path.join(scratch, 'vitest.json');
  const reporters = ['--reporter=default', '--reporter=json', `--outputFile.json=${results}`];
  const { isOk } = await run('tests (vitest)', ['vitest', 'run', ...reporters, ...selection], { live: true });
  try {
    const counted = JSON.parse(readFileSync(results, 'utf8'));
    total.passed += counted.numPassedTests;
    total.failed += counted.numFailedTests;
    total.skipped += counted.numPendingTests + (counted.numTodoTests ?? 0);
    // A file that does not load fails without a failed test.
    if (!isOk && counted.numFailedTests === 0) total.failed += Math.max(1, counted.numFailedTestSuites ?? 0);
  } catch {
    total.failed++;
  }
  rmSync(scratch, { recursive: true, force: true });
}

/** Files that try more cases in a soak, and those that run only there. */
const soakFiles = () =>
  globSync('test/**/*.test.ts').filter((file) => /\/soak\.ts';$/m.test(readFileSync(file, 'utf8')));

const PROJECTS = ['--project=unit', '--project=system'];
const CHAOS = [
  '--disable-warning=ExperimentalWarning',
  'bench/chaos/index.ts',
  '--minutes',
  '0.3',
  '--only',
  'hostile',
];

await Promise.all([installPrograms(), build()]);
if (suite === '--real') {
  await testTypeScript(['--project=real', ...vitestArguments]);
  // Many Python tests need PyTorch, which only this suite installs.
  if (vitestArguments.length === 0) await testPython();
} else if (vitestArguments.length > 0) await testTypeScript([...PROJECTS, ...vitestArguments]);
else if (suite === '--soak') {
  // Fails when a merge is lost or applied twice, or a process ends that should not. `npm run chaos` has each fault alone.
  await check('chaos: killed, frozen, disconnected and Byzantine processes', ['node', ...CHAOS]);
  await testTypeScript([...PROJECTS, ...soakFiles()]);
} else {
  // Many end-to-end tests wait for timers; the other checks use that time.
  await Promise.all([testTypeScript(PROJECTS), checkSource().then(testPython)]);
}
process.stdout.write(
  `\n${total.passed} passed, ${total.failed} failed${total.skipped > 0 ? `, ${total.skipped} skipped` : ''}\n`,
);
process.exitCode = total.failed === 0 ? 0 : 1;
