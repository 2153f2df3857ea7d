/**
 * Runs every check of the project and ends with one line that counts them all: `N passed, N failed`. A check that is
 * not a test runner (lint, types, dependency rule, schema) counts as one test. Under CI=true, a failed installation and
 * a skip that expected-skips.ts does not declare are failures too.
 *
 * Usage: node scripts/test/test.mjs [--quick | --soak | --real] [vitest's arguments]
 *
 * --quick  lint, types and the fast unit tests; installs nothing
 * --soak   all seeds and variants, models above 2 GiB, and the chaos run
 * --real   tests against third-party programs that take long to install
 */
import { globSync, readFileSync } from 'node:fs';
import { isatty } from 'node:tty';
import { BUNDLED_CLI } from './bundle-cli.ts';
import { checkPython, shareForkServer, testPython } from './python-tests.mjs';
import { check, FAILED, IS_CI, run, runTests } from './steps.ts';
import { summarize, vitestResults } from './tally.ts';
import { quickFiles } from './test-files.ts';

const words = process.argv.slice(2);
const suite = ['--quick', '--soak', '--real'].find((flag) => words.includes(flag));
const vitestArguments = words.filter((word) => word !== suite);
if (suite === '--soak') process.env.HELIOTROPE_SOAK = '1';

/** By script in scripts/install/. */
const PROGRAMS = {
  chromium: 'Chromium for the browser tests',
  postgres: 'PostgreSQL for the store tests',
  'meter-servers': 'Servers for the meter tests',
  prometheus: 'Prometheus for the metrics test',
  shellcheck: 'ShellCheck for the deployment tests',
  pytorch: 'PyTorch for the engine, training loop and export tests',
  compiler: 'A C++ compiler for the traced GPU',
  'llama-cpp': 'llama.cpp for the export tests',
  kubernetes: 'kustomize and schemas for the manifest tests',
  actionlint: 'actionlint for the workflow test',
  'dp-accounting': "Google's dp-accounting for the privacy test",
  tensorboard: 'TensorBoard for the event file tests',
};
const REAL_PROGRAMS = {
  'lm-eval': 'lm-eval for the task tests',
  'openai-frameworks': 'LangChain and LiteLLM for the OpenAI API',
  mlflow: 'MLflow for the tracker test',
  ollama: 'Ollama for the Modelfile test',
  'home-assistant': 'Home Assistant',
  'modbus-server': 'pymodbus for the Modbus tests',
  kernels: 'Liger Kernel and flash-linear-attention for the kernel tests',
  'akash-sdk': "Akash's SDL validator",
  'openadr-vtn': 'OpenLEADR for the OpenADR tests',
  desktops: 'mutter and Xvfb for the idle detection tests',
  proxies: 'nginx, Caddy and Squid for the proxy tests',
  'namespace-tools': 'nftables and libfaketime for the community test',
  wine: 'Wine and Node for the Windows tests',
  'wine-python': 'Python and PyTorch for the Windows tests',
};

/** @type {import('./tally.ts').Results[]} */
const results = [];

/** @type {(checks: Record<string, readonly string[]>) => Promise<void>} */
async function checkInTurn(checks) {
  for (const [title, command] of Object.entries(checks)) results.push(await check(title, command));
}

/** Outside CI, the tests that need a missing program are skipped. */
async function installPrograms() {
  for (const [script, title] of Object.entries({ ...PROGRAMS, ...(suite === '--real' ? REAL_PROGRAMS : {}) })) {
    const isInstalled = await run(title, ['node', `scripts/install/${script}.mjs`], { interactive: isatty(0) });
    if (!isInstalled && IS_CI) results.push(FAILED);
  }
}

const BUILDS = {
  'the dashboard builds (vite)': ['node', 'scripts/build/build-web.mjs'],
  'the CLI bundles (rolldown)': ['node', 'scripts/test/bundle-cli.ts'],
};
const LINT_AND_TYPES = {
  'lint and format (biome)': ['biome', 'check', '--error-on-warnings', '.'],
  'types (tsc)': ['tsc', '--noEmit'],
};
const OTHER_CHECKS = {
  'types of the dashboard (svelte-check)': ['npm', 'run', 'types', '--workspace', 'web'],
  'import rules (dependency-cruiser)': ['node', 'scripts/test/check-dependencies.mjs'],
  'published schemas are current': ['node', 'scripts/generate/write-schema.ts', '--check'],
  'generated references are current': ['node', 'scripts/generate/write-reference.ts', '--check'],
  'the feature combinations are current': ['node', 'scripts/generate/write-combinations.ts', '--check'],
  'the table of GPUs is current': ['node', 'scripts/generate/write-gpu-table.ts', '--check'],
  'the API reference is current': ['node', 'scripts/generate/write-api-reference.ts', '--check'],
  'compiled kernels are current': ['node', 'scripts/generate/build-kernels.mjs', '--check'],
};
/** Fails when a merge is lost or applied twice, or a process ends that should not. `npm run chaos` has each fault alone. */
const CHAOS = {
  'chaos: killed, frozen, disconnected and Byzantine processes':
    'node --disable-warning=ExperimentalWarning bench/chaos/index.ts --minutes 0.3 --only hostile'.split(' '),
};

/** @type {(projects: readonly string[], selection?: readonly string[]) => Promise<void>} */
async function testTypeScript(projects, selection = vitestArguments) {
  const command = (report) => [
    ...['vitest', 'run', '--reporter=default', '--reporter=json', `--outputFile.json=${report}`],
    ...projects.map((name) => `--project=${name}`),
    ...selection,
  ];
  results.push(await runTests('tests (vitest)', command, vitestResults, { live: true }));
}

/** Files that try more cases in a soak, and those that run only there. */
const soakFiles = () =>
  globSync('test/**/*.test.ts').filter((file) => /\/soak\.ts';$/m.test(readFileSync(file, 'utf8')));

const PROJECTS = ['e2e', 'isolated', 'system', 'unit', 'gc'];

async function runSuite() {
  if (suite === '--quick')
    return Promise.all([
      testTypeScript(['unit'], vitestArguments.length > 0 ? vitestArguments : quickFiles()),
      checkInTurn(LINT_AND_TYPES),
    ]);
  await installPrograms();
  await checkInTurn(BUILDS);
  process.env.TEST_CLI = BUNDLED_CLI;
  shareForkServer();
  if (suite === '--real') return testTypeScript(['real']);
  if (suite === undefined) process.env.TEST_REUSE_THREADS = '1';
  if (vitestArguments.length > 0) return testTypeScript(PROJECTS);
  if (suite === '--soak') {
    await checkInTurn(CHAOS);
    return Promise.all([testTypeScript(PROJECTS, soakFiles()), testPython().then((each) => results.push(each))]);
  }
  // Many end-to-end tests wait for timers; the other checks use that time.
  const checkTheRest = async () => {
    await checkInTurn({ ...LINT_AND_TYPES, ...OTHER_CHECKS });
    results.push(...(await checkPython()), await testPython());
  };
  return Promise.all([testTypeScript(PROJECTS), checkTheRest()]);
}

await runSuite();
// An option such as `-t NAME` skips tests on purpose, and the quick suite installs nothing.
const failsOnSkips = IS_CI && suite !== '--quick' && !vitestArguments.some((word) => word.startsWith('-'));
const { text, isOk } = summarize(results, failsOnSkips);
process.stdout.write(text);
process.exitCode = isOk ? 0 : 1;
