/**
 * Runs a suite of checks and tests, and ends with one line that counts them all: `N passed, N failed`. A check that is
 * not a test runner (lint, types, dependency rule, schema) counts as one test. Under CI=true, a failed installation and
 * a skip that expected-skips.ts does not declare are failures too.
 *
 * Usage: node scripts/test/test.mjs [SUITE] [PATH…] [--shard INDEX/COUNT] [--record] [--prefetch] [vitest's options]
 *
 * (no suite)     the fast tier: lint, types, the fast tests and the journeys; needs no other program
 * --integration  the slow tests, those that need other programs, and the Python package
 * --changed      the tests that a diff can affect; takes --since REVISION and --all
 * --quick        the fast tier without its journeys and slower checks
 * --soak         all seeds and variants, models above 2 GiB, and the chaos run
 * --real         tests against third-party programs that take long to install
 * PATH           only the test files, of either tier, whose paths contain it
 * --record       writes the files' durations and CPU times to durations.json and cpu-seconds.json
 * --prefetch     installs the programs of the integration tier while the fast tier's tests run
 */
import { existsSync } from 'node:fs';
import { BUNDLED_CLI } from '../build/bundle.mjs';
import { PYTHON } from '../install/python.mjs';
import { CpuMeter } from './cpu-time.ts';
import { readDurations, record, sharedBy } from './durations.ts';
import { ALL_PROGRAMS, INTEGRATION_PROGRAMS, installPrograms, prefetchPrograms } from './programs.ts';
import { checkPython, shareForkServer, testPython } from './python-tests.mjs';
import { References, repositoryFiles } from './references.ts';
import { parseRequest, select } from './selection.ts';
import { check, FAILED, IS_CI, runTests } from './steps.ts';
import { summarize, vitestResults } from './tally.ts';
import { isPython, programsOf, testFiles } from './tiers.ts';

/** @type {import('./tally.ts').Results[]} */
const results = [];

const BUILDS = {
  'the dashboard builds (vite)': ['node', 'scripts/build/build-web.mjs'],
  'the CLI bundles (rolldown)': ['node', 'scripts/build/bundle.mjs'],
};
const LINT_AND_TYPES = {
  'lint and format (biome)': ['biome', 'check', '--error-on-warnings', '.'],
  // Each further checker would infer the same types again.
  'types (tsc)': ['tsc', '--noEmit', '--checkers', '1'],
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
  // tsc is a Go program, and Go collects garbage eagerly by default.
  const env = { GOGC: '400', GOMEMLIMIT: '2000MiB', ...process.env };
  const work = async () => {
    for (const [title, command] of queue) results.push(await check(title, command, { env }));
  };
  await Promise.all([work(), work()]);
}

/** @returns {readonly string[]} scripts of scripts/install/ */
function neededPrograms() {
  if (suite === 'real') return ALL_PROGRAMS;
  if (isWholeSuite && (suite === 'integration' || suite === 'soak')) return INTEGRATION_PROGRAMS;
  const used = [...vitestFiles, ...pytestFiles].flatMap((file) => programsOf(file, repository.references));
  return checksPython ? ['pytorch', ...used] : used;
}

const note = selection.note === undefined ? '' : `\n${selection.note}\n`;
process.stdout.write(note);
if (suite === 'soak') process.env.HELIOTROPE_SOAK = '1';
const programs = neededPrograms();
// Python then compiles a module at its first import, instead of all at the install, or ours in every process.
delete process.env.PYTHONDONTWRITEBYTECODE;
const missing = await installPrograms(programs);
// Outside CI, the tests that need a missing program are skipped.
if (IS_CI) results.push(...missing.map(() => FAILED));
const meter = request.records ? new CpuMeter() : undefined;
await buildAndCheck();
process.env.TEST_CLI = BUNDLED_CLI;
if (programs.includes('pytorch')) shareForkServer();
if (suite !== 'soak' && suite !== 'real') process.env.TEST_REUSE_THREADS = '1';
if (suite === 'soak' && hasChecks) results.push(await check(CHAOS_TITLE, CHAOS));
// Many tests wait for timers; the Python checks and tests, or the installers, use that time.
await Promise.all([runVitest(), request.prefetches ? prefetchPrograms() : runPython()]);

// An option such as `-t NAME` skips tests on purpose.
const { text, isOk } = summarize(results, IS_CI && vitestOptions.length === 0);
if (meter !== undefined) {
  const durations = new Map(results.flatMap(({ seconds = [] }) => seconds));
  const { byFile, sharedSeconds } = meter.stop();
  const cpuSeconds = new Map([...durations.keys()].map((file) => [file, byFile.get(file) ?? 0]));
  if (isWholeSuite && shard === undefined) cpuSeconds.set(sharedBy(suite), sharedSeconds);
  record(durations, cpuSeconds, testFiles(repository.files));
  process.stdout.write(`\nFiles recorded in durations.json and cpu-seconds.json of scripts/test/: ${durations.size}\n`);
}
process.stdout.write(note + text);
process.exitCode = isOk ? 0 : 1;
