/**
 * Writes test/fixtures/releases/COMMIT/runs.tar.gz with a released commit's own commands: two interrupted runs with
 * default settings, and a site's privacy ledger. From 0.5.0 on, a third run has a data mixture and leased ranges. The
 * release also resumes a copy of each run, which gives the expected results. All keys in the archive are throwaway.
 *
 * Usage: node scripts/generate/write-release-runs.ts COMMIT
 */
import { cpSync } from 'node:fs';
import path from 'node:path';
import type { CliProcess } from '../../test/compat/cli-process.ts';
import { writeTinyBase } from '../../test/ml/models/tiny-base.ts';
import { SLOW_STEPS } from '../../test/slow-steps.ts';
import { Writer } from './release-writer.ts';

const commit = process.argv[2]!;
const SERVE = ['--port', '0', '--no-lan', '--jsonl'];
const COMMON = { data: 'text.txt', context: 16, batch: 2, evaluation: { tokens: 256 }, sample: { tokens: 1 } };
const NEW_MODEL = { ...COMMON, model: { layers: 1, width: 8, heads: 1 }, tokenizer: { vocabularySize: 272 } };

const join = (link: string, name: string): string[] => [
  'join',
  link,
  '--name',
  name,
  '--threads',
  '1',
  '--state',
  name,
];
const allSucceed = (...commands: CliProcess[]) => Promise.all(commands.map((each) => each.succeeds()));

/** Stops a run of `islands` after three merges, and finishes a copy of it with `successors`. */
async function interrupt(writer: Writer, name: string, file: object, islands: string[], successors = islands) {
  const host = writer.start(['serve', writer.write(`${name}.yaml`, JSON.stringify(file)), ...SERVE]);
  const link = await host.link();
  const started = islands.map((island) => writer.start(join(link, island), SLOW_STEPS));
  await host.prints(/(?:"kind":"merge".*?){3}/s);
  await host.stop('SIGINT');
  await Promise.all(started.map((island) => island.stop('SIGINT')));
  const summary = writer.readJson(`runs/${name}/summary.json`);
  if (summary.status !== 'interrupted') throw new Error(`The ${name} run ended before it was interrupted. Try again.`);

  const copy = new Writer(commit);
  try {
    cpSync(writer.folder, copy.folder, { recursive: true, verbatimSymlinks: true });
    const resumed = copy.start(['serve', '--resume', name, ...SERVE]);
    const invitation = await resumed.link();
    await allSucceed(resumed, ...successors.map((island) => copy.start(join(invitation, island))));
    return { link, summary, resumed: copy.readJson(`runs/${name}/summary.json`) };
  } finally {
    await copy.close();
  }
}

/** A site that has trained with DP-SGD, and has then capped its data set. */
async function writePrivacyLedger(writer: Writer): Promise<object> {
  const rows = Array.from({ length: 200 }, (_, i) => `${Math.sin(i).toFixed(3)},${Math.sin(i) > 0 ? 'ill' : 'well'}\n`);
  writer.write('example.csv', `dose,outcome\n${rows.slice(0, 40).join('')}`);
  const data = ['--data', writer.write('clinic.csv', `dose,outcome\n${rows.slice(40).join('')}`)];
  const file = {
    data: { table: 'example.csv', target: 'outcome', private: true },
    model: { architecture: 'mlp', hidden: [4] },
    islands: 1,
    batchSize: 8,
    inner: { differentialPrivacy: { epsilon: 4 } },
    outer: { strategy: 'fedavg', innerSteps: 5 },
    stop: { steps: 10 },
  };
  const host = writer.start(['serve', writer.write('study.yaml', JSON.stringify(file)), ...SERVE, '--runs', 'studies']);
  await allSucceed(host, writer.start([...join(await host.link(), 'clinic'), ...data]));
  writer.remove('studies');
  await writer.start(['site', 'budget', ...data, '--cap', '4.2']).succeeds();
  return writer.json(['site', 'budget']);
}

/** A mixture whose weights change after the interruption, on two islands that lease ranges of its one data order. */
function interruptMixture(writer: Writer): Promise<object> {
  const sources = [
    { name: 'novel', paths: 'text.txt', weight: 3 },
    { name: 'digits', paths: writer.write('digits.txt', '0123456789\n'.repeat(1_000)), weight: 1 },
  ];
  const data = { sources, phases: [{ startFraction: 0.75, weights: { novel: 1, digits: 3 } }] };
  const file = { ...NEW_MODEL, data, islands: 2, outer: { innerSteps: 10 }, stop: { totalSteps: 160 } };
  return interrupt(writer, 'mixture', file, ['loft', 'porch']);
}

const writer = new Writer(commit);
try {
  const epochs = await interrupt(writer, 'epochs', { ...NEW_MODEL, islands: 2, stop: { epochs: 2 } }, [
    'attic',
    'barn',
  ]);
  // The result of a fine-tune on one island does not depend on when its rounds end.
  writeTinyBase('llama', path.join(writer.folder, 'base'));
  const fineTune = {
    ...COMMON,
    model: { base: 'base', lora: { rank: 2 } },
    context: 4,
    islands: 1,
    stop: { steps: 200 },
  };
  const handOver = await interrupt(writer, 'hand-over', fineTune, ['cellar'], ['shed']);
  writer.remove('cellar');
  const mixture = writer.release.hasBackups ? await interruptMixture(writer) : undefined;
  await writer.pack('runs.tar.gz', { epochs, handOver, mixture, budget: await writePrivacyLedger(writer) });
} finally {
  await writer.close();
}
