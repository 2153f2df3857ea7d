/**
 * Writes test/fixtures/releases/COMMIT/recovery.tar.gz with a released commit's own commands: a sliced fine-tune whose
 * host was killed between two checkpoints, and a public run that was interrupted after it had suspended an island. The
 * release also resumes a copy of each run, which gives the expected results. All keys in the archive are throwaway.
 *
 * Usage: node scripts/generate/write-release-recovery.ts COMMIT
 */
import { cpSync, globSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { loadWeights, saveWeights } from '../../src/ml/models/hugging-face.ts';
import { type LanguageConfig, parametersOf } from '../../src/ml/models/model.ts';
import { initializeParameters } from '../../src/ml/tensor/parameters.ts';
import { VOCABULARY, writeTinyBase } from '../../test/ml/models/tiny-base.ts';
import { SLOW_STEPS } from '../../test/slow-steps.ts';
import { Writer } from './release-writer.ts';

const commit = process.argv[2]!;
const SERVE = ['--port', '0', '--no-lan', '--jsonl'];
const COMMON = { data: 'text.txt', islands: 1, sample: { tokens: 1 } };
const SLICE_ELEMENTS = 2 ** 18;

const join = (link: string, name: string): string[] => [
  'join',
  link,
  ...`--name ${name} --state ${name} --threads 1`.split(' '),
];

/** @returns the step from which the release resumes a copy of the run, and its result with `island` */
async function resumeCopy(writer: Writer, name: string, island: string): Promise<object> {
  const copy = new Writer(commit);
  try {
    cpSync(writer.folder, copy.folder, { recursive: true, verbatimSymlinks: true });
    const host = copy.start(['serve', '--resume', name, ...SERVE]);
    await Promise.all([copy.start(join(await host.link(), island)).succeeds(), host.succeeds()]);
    const fromStep = Number(await host.prints(/"fromStep":(\d+)/));
    return { fromStep, resumed: copy.readJson(`runs/${name}/summary.json`) };
  } finally {
    await copy.close();
  }
}

/** A base of more than one slice. Its unused embedding rows are equal and stay so, which keeps the archive small. */
function writeSlicedBase(folder: string): void {
  writeTinyBase('llama', folder);
  const tiny = loadWeights(folder).model as LanguageConfig;
  const model = { ...tiny, vocabularySize: SLICE_ELEMENTS / tiny.width };
  const parameters = initializeParameters(parametersOf(model), 1);
  for (const values of parameters.values())
    if (values.length === SLICE_ELEMENTS) values.fill(0.01, VOCABULARY * tiny.width);
  saveWeights(folder, { model, parameters });
}

/** Without inner state or error feedback, any island takes the same steps after the crash. */
async function crashSliced(writer: Writer): Promise<object> {
  writeSlicedBase(path.join(writer.folder, 'base'));
  const file = {
    ...COMMON,
    model: { base: 'base' },
    context: 4,
    batch: 2,
    inner: { optimizer: 'sgd', sgdMomentum: 0, rate: 0.5, warmUpSteps: 1 },
    outer: {
      ...{ strategy: 'diloco', schedule: 'fixed', innerSteps: 10, rate: 0.7, momentum: 0.6 },
      ...{ upCodec: 'int4', downCodec: 'int4', errorFeedback: false, sliceElements: SLICE_ELEMENTS },
    },
    checkpoints: { everyMerges: 3, keep: 1, keepBest: false, maxTimeShare: 1 },
    evaluation: { tokens: 64 },
    stop: { steps: 60 },
  };
  const host = writer.start(['serve', writer.write('sliced.yaml', JSON.stringify(file)), ...SERVE]);
  const island = writer.start(join(await host.link(), 'cellar'), SLOW_STEPS);
  await host.prints(/(?:"kind":"merge".*?){5}/s);
  await Promise.all([host.stop(), island.stop()]);
  writer.remove('cellar', 'home/bases');
  requireStored(writer, 'sliced', ['"velocity.1"', '"decision"', '"sliceElements"']);
  return resumeCopy(writer, 'sliced', 'shed');
}

/** The island `ada` trains and leaves. The island `night` then trains on unrelated text until it is suspended. */
async function interruptSuspended(writer: Writer): Promise<object> {
  const file = {
    ...COMMON,
    model: { layers: 1, width: 8, heads: 1 },
    tokenizer: { vocabularySize: 272 },
    context: 16,
    batch: 2,
    outer: { innerSteps: 20 },
    evaluation: { tokens: 512, everyMerges: 1 },
    publish: { page: { allowLocalData: true } },
    stop: { totalSteps: 240 },
  };
  const host = writer.start(['serve', writer.write('open.yaml', JSON.stringify(file)), ...SERVE]);
  const link = await host.link();
  const ada = writer.start(join(link, 'ada'), SLOW_STEPS);
  await host.prints(/(?:"kind":"evaluation".*?){6}/s);
  await ada.stop('SIGINT');
  const notes = writer.write('notes.txt', 'backup finished without errors, next backup in one hour\n'.repeat(400));
  await writer.start([...join(link, 'night'), '--data', notes], SLOW_STEPS).prints(/night is suspended/);
  await host.prints(/"kind":"rollback"/);
  await host.stop('SIGINT');
  const summary = writer.readJson('runs/open/summary.json');
  if (summary.status !== 'interrupted') throw new Error('The run ended before it was interrupted. Try again.');
  requireStored(writer, 'open', ['"suspended"', '"divergence"', '"conduct"']);
  return { link, summary, ...(await resumeCopy(writer, 'open', 'ada')) };
}

/** Refuses a run whose database lacks a format that the fixture is for. */
function requireStored(writer: Writer, name: string, keys: readonly string[]): void {
  const files = globSync(path.join(writer.folder, 'runs', name, 'run.sqlite*'));
  const missing = keys.find((key) => !files.some((file) => readFileSync(file).includes(key)));
  if (missing !== undefined) throw new Error(`The database of the run ${name} has no ${missing}.`);
}

const writer = new Writer(commit);
try {
  await writer.pack('recovery.tar.gz', { sliced: await crashSliced(writer), open: await interruptSuspended(writer) });
} finally {
  await writer.close();
}
