/**
 * Runs a suite of checks and tests, and ends with one line that counts them all: `N passed, N failed`. A check that is
 * not a test runner (lint, types, dependency rule, schema) counts as one test. Under CI=true, a failed installation and
 * a skip that expected-skips.ts does not declare are failures too.
 *
 * Usage: node scripts/test/test.mjs [SUITE] [PATH…] [--shard INDEX/COUNT] [--record] [vitest's options]
 *
 * (no suite)     the fast tier: lint, types, the fast tests and the journeys; needs no other program
 * --integration  the slow tests, those that need other programs, and the Python package
 * --changed      the tests that a diff can affect; takes --since REVISION and --all
 * --quick        the fast tier without its journeys and slower checks
 * --soak         all seeds and variants, models above 2 GiB, and the chaos run
 * --real         tests against third-party programs that take long to install
 * PATH           only the test files, of either tier, whose paths contain it
 * --record       writes the files' durations to durations.json
 */
import { existsSync } from 'node:fs';
import { isatty } from 'node:tty';
import { BUNDLED_CLI } from '../build/bundle.mjs';
import { PYTHON } from '../install/python.mjs';
import { readDurations, updated, writeDurations } from './durations.ts';
import { checkPython, shareForkServer, testPython } from './python-tests.mjs';
import { References, repositoryFiles } from './references.ts';
import { parseRequest, select } from './selection.ts';
import { check, FAILED, IS_CI, run, runTests } from './steps.ts';
import { summarize, vitestResults } from './tally.ts';
import { isPython, programsOf, testFiles } from './tiers.ts';

/** By script in scripts/install/. */
const PROGRAMS = {
  chromium: 'Chromium for the browser tests',
  postgres: 'PostgreSQL for the store tests',
  seaweedfs: 'SeaweedFS for the S3 tests',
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
  torchtitan: 'torchtitan for the cluster loop tests',
  deepspeed: 'DeepSpeed for the cluster loop tests',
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

/**
 * Outside CI, the tests that need a missing program are skipped.
 *
 * @type {(scripts: readonly string[]) => Promise<void>}
 */
async function installPrograms(scripts) {
  for (const [script, title] of Object.entries({ ...PROGRAMS, ...REAL_PROGRAMS })) {
    if (!scripts.includes(script)) continue;
    const isInstalled = await run(title, ['node', `scripts/install/${script}.mjs`], { interactive: isatty(0) });
    if (!isInstalled && IS_CI) results.push(FAILED);
  }
}

const BUILDS = {
  'the dashboard builds (vite)': ['node', 'scripts/build/build-web.mjs'],
  'the CLI bundles (rolldown)': ['node', 'scripts/build/bundle.mjs'],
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
const CHAOS = 'node --disable-warning=ExperimentalWarning bench/chaos/index.ts --minutes 0.3 --only hostile'.split(' ');
const CHAOS_TITLE = 'chaos: killed, frozen, disconnected and Byzantine processes';

/** Ends the process on a mistake in the command line. */
function readCommandLine() {
  try {
    const files = repositoryFiles();
    const repository = {
      files,
      references: new References(files),
      durations: readDurations(),
      hasPyTorch: existsSync(PYTHON),
    };
    const request = parseRequest(process.argv.slice(2));
    return { repository, request, selection: select(request, repository) };
  } catch (error) {
    process.stderr.write(`error: ${error.message}\n`);
    return process.exit(2);
  }
}

const { repository, request, selection } = readCommandLine();
const { suite, filters, vitestOptions, shard } = request;
const isWholeSuite = filters.length + vitestOptions.length === 0;
const vitestFiles = selection.files.filter((file) => !isPython(file));
// Pytest does not know vitest's options.
const pytestFiles = vitestOptions.length > 0 ? [] : selection.files.filter(isPython);

async function runVitest() {
  if (vitestFiles.length === 0) return;
  const projects = suite === 'real' ? ['real'] : ['e2e', 'isolated', 'system', 'unit', 'gc'];
  const reporters = ['--reporter=default', '--reporter=./scripts/test/vitest-reporter.ts'];
  const command = (report) => [
    ...['vitest', 'run', ...reporters, `--outputFile=${report}`],
    ...projects.map((name) => `--project=${name}`),
    ...(filters.some((filter) => /:\d+$/.test(filter)) ? filters : vitestFiles),
    ...vitestOptions,
  ];
  const tested = await runTests('tests (vitest)', command, vitestResults, { live: true });
  const matchesNothing = vitestOptions.length > 0 && tested.passed + tested.failed === 0;
  if (matchesNothing) process.stdout.write(`\nFAILED, because no test ran with ${vitestOptions.join(' ')}\n`);
  results.push(tested, ...(matchesNothing ? [FAILED] : []));
}

const hasChecks = isWholeSuite && (shard?.index ?? 1) === 1;
const checksPython = hasChecks && (suite === 'integration' || (selection.changed ?? []).some(isPython));

async function runPython() {
  if (checksPython) results.push(...(await checkPython()));
  if (pytestFiles.length > 0) results.push(await testPython(pytestFiles.map((file) => file.replace('python/', ''))));
}

/** These keep both cores busy. Beside the tests, the type checkers would raise the peak memory by 2 GB. */
async function buildAndCheck() {
  const hasLint = hasChecks && ['fast', 'quick', 'changed'].includes(suite);
  const queue = Object.entries({
    ...(hasLint ? LINT_AND_TYPES : {}),
    ...(hasLint && suite === 'fast' ? OTHER_CHECKS : {}),
    ...(selection.files.length > 0 ? BUILDS : {}),
  }).values();
  const work = async () => {
    for (const [title, command] of queue) results.push(await check(title, command));
  };
  await Promise.all([work(), work()]);
}

/** @returns {string[]} scripts of scripts/install/ */
function neededPrograms() {
  if (suite === 'real') return Object.keys({ ...PROGRAMS, ...REAL_PROGRAMS });
  if (isWholeSuite && (suite === 'integration' || suite === 'soak')) return Object.keys(PROGRAMS);
  const used = [...vitestFiles, ...pytestFiles].flatMap((file) => programsOf(file, repository.references));
  return checksPython ? ['pytorch', ...used] : used;
}

const note = selection.note === undefined ? '' : `\n${selection.note}\n`;
process.stdout.write(note);
if (suite === 'soak') process.env.HELIOTROPE_SOAK = '1';
const programs = neededPrograms();
await installPrograms(programs);
await buildAndCheck();
process.env.TEST_CLI = BUNDLED_CLI;
if (programs.includes('pytorch')) shareForkServer();
if (suite !== 'soak' && suite !== 'real') process.env.TEST_REUSE_THREADS = '1';
if (suite === 'soak' && hasChecks) results.push(await check(CHAOS_TITLE, CHAOS));
// Many tests wait for timers; the Python checks and tests use that time.
await Promise.all([runVitest(), runPython()]);

// An option such as `-t NAME` skips tests on purpose.
const { text, isOk } = summarize(results, IS_CI && vitestOptions.length === 0);
if (request.records) {
  const measured = new Map(results.flatMap(({ seconds = [] }) => seconds));
  writeDurations(updated(repository.durations, measured, testFiles(repository.files)));
  process.stdout.write(`\nDurations recorded in scripts/test/durations.json: ${measured.size}\n`);
}
process.stdout.write(note + text);
process.exitCode = isOk ? 0 : 1;
