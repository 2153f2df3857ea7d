import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import type { Command } from 'commander';
import { expect, it, onTestFinished, vi } from 'vitest';
import { joinedRunWarnings, OPTION_RULES, optionWarnings } from '../../src/api/ignored-options.ts';
import { buildProgram } from '../../src/cli/program.ts';
import { resolveRunFile } from '../../src/coordinator/config/run-file.ts';

const ADDRESS = 'host port announce trustProxy allowOrigin tlsCert tlsKey';
const RUN_FLAGS = 'model data lr epochs steps batchSize set settings config';
const CONDITIONS = `maxCarbon maxPrice prefer minSpeed minUplink minReliability gpu minGpuMemory region attribute
  signedBy hours sdl`;

/**
 * The options that no rule names. Each takes effect in every mode, or its command refuses or reports it. A group's
 * entry covers its subcommands. Check a new option against every mode of its command before adding it.
 */
const REVIEWED: Readonly<Record<string, string>> = {
  quickstart: 'sun community compare steps',
  init: 'out kind target model',
  chat: 'serve',
  train: `${RUN_FLAGS} exitOnStdinClose name verbose resume resumeSame checkOutputDir logEvery device engine dryRun on budget gpu minGpuMemory helpAll shareModel host announce`,
  serve: `${ADDRESS} resume idleTimeout heartbeatTimeout lan store blobs mergeWorkers maxUp dataRoot withMarket standby config jsonl exitOnStdinClose localIslands ${RUN_FLAGS} name shareModel`,
  login: 'showToken browser',
  community: `${ADDRESS} free operator maxJobs gridSources dataRoot store blobs peerAddress log exitOnStdinClose credits addCredits storageGb
    maxRunning shares suspend yes providers group uses days name retry requireStepChecks displayName email resultsGb
    memoryGb maxChats new dryRun removeCredits remove replace`,
  join: 'loop selected simulatedHome siteClock runFolder config priority service',
  site: 'cap delta name data out threads reconnectTimeout timeout state html',
  deploy:
    'name gpus script island out image nodes cpus memory maxPrice namespace claim announce blobs store islandImage',
  invite: 'list name',
  receipts: 'island host',
  provide: 'page lan port standby yes uninstall',
  relay: `${ADDRESS} name state merges dataCache reconnectTimeout streams`,
  worker: 'state reconnectTimeout',
  pause: 'for until',
  resume: 'for until',
  drain: 'for until',
  status: 'verbose',
  admit: 'refuse key',
  sample: 'prompt chat tokens device',
  export: 'format out push public saveModel',
  simulate: 'out seed speed',
  plan: `islands device devices tokensPerS up down latency hostBandwidth hostMergeSpeed tokens loss deadline objective carbon powerPrice
    rent hours lora quantization sequenceLength`,
  eval: 'compare data tokens task limit fewshot chat sequenceLength field promptField completionField device',
  predict: 'data out',
  runs: `${RUN_FLAGS} out withKeys host name local budget deadline follow upload yes format remove shareName details running`,
  dashboard: 'port public',
  token: 'role name expires run island',
  market: `${ADDRESS} ${CONDITIONS} store fee heartbeatTimeout exitOnStdinClose market islands budget keepOpen manual keep all`,
  ledger: 'market deployment csv operator reference',
  meters: 'host port set at peak',
  doctor: 'site benchmark gpu',
  pytorch: 'yes cpu index',
};

const commandsOf = (parent: Command, prefix = ''): (readonly [string, Command])[] =>
  parent.commands.flatMap((command) => [
    [prefix + command.name(), command] as const,
    ...commandsOf(command, `${prefix}${command.name()} `),
  ]);

it('classifies every option of every command, and has rules for no other', () => {
  const commands = commandsOf(buildProgram(() => {}));
  const options = commands.flatMap(([name, { options }]) => options.map((each) => `${name} ${each.attributeName()}`));
  const ruled = Object.entries(OPTION_RULES).flatMap(([name, rules]) =>
    rules.flatMap(({ names }) => names.map((option) => `${name} ${option}`)),
  );
  const global = commands.map(([name]) => `${name} json`);
  const reviewed = commands.flatMap(([name]) =>
    (REVIEWED[name.split(' ')[0]!] ?? '').split(/\s+/).map((option) => `${name} ${option}`),
  );
  const classified = new Set([...ruled, ...global, ...reviewed]);
  expect(
    options.filter((option) => !classified.has(option)),
    'add a rule to OPTION_RULES, or the option to REVIEWED',
  ).toEqual([]);
  expect(ruled.filter((option) => !options.includes(option) && !global.includes(option))).toEqual([]);
});

/** What the parser prints for a command line. No action runs. */
function printedFor(line: string, ...more: string[]): readonly string[] {
  const program = buildProgram(() => {});
  for (const [, command] of commandsOf(program)) command.action(() => {});
  const write = vi.spyOn(process.stderr, 'write').mockReturnValue(true);
  try {
    program.parse([...line.split(' '), ...more], { from: 'user' });
    return write.mock.calls.map(([text]) => String(text));
  } finally {
    write.mockRestore();
  }
}

it.each([
  ['--type f16', 'export run', 'export run --format gguf'],
  ['--max-carbon 50', 'train a.yaml', 'train a.yaml --on market'],
  ['--port 0', 'train a.yaml', 'train a.yaml --on market'],
  ['--torch 1', 'train a.yaml --dry-run', 'train a.yaml'],
  ['--homes h.yaml', 'train a.yaml --on market', 'train a.yaml'],
  ['--islands 2', 'train a.yaml --homes h.yaml', 'train a.yaml'],
  ['--linger 1h', 'serve', 'serve --resume run'],
  ['--continue', 'serve --resume run', 'serve a.yaml'],
  ['--max-runs 2', 'serve --store a', 'serve --store a --blobs b'],
  ['--tls none', 'market serve --tls-cert a', 'market serve'],
  ['--threads 2', 'join', 'join amber-fox-42'],
  ['--no-fetch', 'join amber-fox-42', 'join amber-fox-42 --data a'],
  ['--at localhost:1', 'join https://localhost/join', 'join amber-fox-42'],
  ['--keep-key', 'provide', 'provide --uninstall'],
  ['--threads 2', 'provide --install', 'provide --port 0'],
  ['--tilt 20', 'provide --pv-peak none', 'provide --pv-peak 8kW'],
  ['--top-p 0.5', 'sample run --temperature 0', 'sample run'],
  ['--uses 2', 'invite run --list', 'invite run'],
  ['--json', 'ledger statement --csv', 'ledger statement'],
])('reports %s in `%s`, but not in `%s`', (option, ignoredIn, usedIn) => {
  const printed = printedFor(`${ignoredIn} ${option}`);
  expect(printed.map((line) => line.split(' has no effect ')[0])).toEqual([option.split(' ')[0]]);
  expect([...printedFor(ignoredIn), ...printedFor(`${usedIn} ${option}`)]).toEqual([]);
});

it('reports options from --config, but not from the environment', () => {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-options-'));
  onTestFinished(() => {
    vi.unstubAllEnvs();
    rmSync(folder, { recursive: true });
  });
  vi.stubEnv('HELIOTROPE_ISLANDS', '2');
  const file = path.join(folder, 'serve.yaml');
  writeFileSync(file, 'linger: 1h\ncontinue: true\nstore: a\nblobs: b');
  expect(printedFor('serve --max-runs 5 --config', file)).toEqual([
    '--linger and --continue have no effect without a run file. Remove them.\n',
  ]);
});

it("uses the API's names for its options", () => {
  expect(optionWarnings('serve', 'a.yaml', { tls: 'none', tlsCert: 'a.pem' })).toEqual([
    '`tls` has no effect with `tlsCert`. Remove it.',
  ]);
});

it('reports the options of `join` that the run does not use', () => {
  const job = resolveRunFile('{ data: a.txt, outer: { topology: butterfly } }', 'run.yaml', '.');
  const warnings = joinedRunWarnings({ role: 'learner', epsilon: 1, listen: 7_000 }, job);
  expect(warnings.map((warning) => warning.split(' ')[0])).toEqual(['--role']);
});
