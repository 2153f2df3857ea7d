/**
 * An open pretraining run with real processes, against the best of several runs of one machine on the same tokens. The
 * runs train in turn and are kept under `.heliotrope/bench`, so an interrupted benchmark resumes at the same commit.
 */
import { execFileSync } from 'node:child_process';
import { readFileSync, rmSync } from 'node:fs';
import path from 'node:path';
import { storedJobOf } from '../../src/coordinator/config/run-file.ts';
import { readSummary } from '../../src/coordinator/run-folder/summary-file.ts';
import { loadFolderTokenizer } from '../../src/ml/models/tokenizer-files.ts';
import { ENTRY } from '../../src/util/cli-entry.ts';
import { writeFileAtomic } from '../../src/util/files.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import { commitOf } from '../common/figure-cache.ts';
import type { Figure } from '../common/figures.ts';
import { findPyTorch } from '../common/pytorch.ts';
import { searchRate } from '../common/search-rate.ts';
import { type BenchOptions, runSections, type Section } from '../common/sections.ts';
import { shardedMemory } from '../sharding/memory.ts';
import { tenBillionTraced } from '../sharding/trace.ts';
import { compareRows, mergedRows, readActivity, trainedRows } from './audit.ts';
import { pretrainingChart } from './chart.ts';
import { CORPUS, fileOf, prepareCorpus, SOURCES } from './corpus.ts';
import { historyOf } from './history.ts';
import { activityFileIn, islandName, runFolderIn, trainOpenRun } from './open-run.ts';
import {
  BASELINE_BATCH_SIZE,
  BATCH_SIZE,
  baselineRunFileOf,
  type Fleet,
  FULL,
  ONE_MACHINE,
  runFileOf,
  SHORT,
  VOLUNTEERS,
} from './workload.ts';

const HOME = path.join(PACKAGE_FOLDER, '.heliotrope', 'bench', 'pretraining');
const [MAX_GAP_PERCENT, MIN_GOODPUT_PERCENT] = [2, 95];
/** One island's default for untied embeddings, as a share of Muon's learning rate. */
const ONE_ISLAND_ADAM_SHARE = 0.4;
const [MIN_PARAMETERS, MIN_TOKENS] = [10e6, 5e6];

const SECTIONS: readonly Section[] = [
  { id: 'sharded-memory', figures: () => shardedMemory(requirePyTorch()) },
  { id: '10b', figures: () => tenBillionTraced(requirePyTorch()) },
  { id: 'open-run', figures: openRunFigures },
];

function requirePyTorch(): string {
  const python = findPyTorch();
  if (python === undefined) throw new Error('This section needs PyTorch: run `npm run pytorch`.');
  return python;
}

export const pretraining = (options: BenchOptions): Promise<boolean> => runSections('pretraining', SECTIONS, options);

async function openRunFigures({ short }: BenchOptions): Promise<readonly Figure[]> {
  const workload = short ? SHORT : FULL;
  const { rows, sequenceLength } = workload;
  const tokens = rows * sequenceLength;
  const commit = commitOf();
  const home = path.join(HOME, `${short ? 'short' : 'full'}-${commit?.slice(0, 8) ?? 'uncommitted'}`);
  if (commit === undefined) {
    console.error('The sources have uncommitted changes, so no run is reused or resumed.');
    rmSync(home, { recursive: true, force: true });
  }
  await prepareCorpus(CORPUS, SOURCES);
  const train = async (name: string, runFile: object, fleet: Fleet, minStepMs = 0): Promise<string> => {
    const folder = path.join(home, name);
    console.error(`  ${folder}`);
    await trainOpenRun({ folder, runFile, tokens, fleet, minStepMs });
    return folder;
  };

  // Rounds follow measured speeds, so nothing else may train beside the islands.
  const runFile = runFileOf(workload, CORPUS, { islands: VOLUNTEERS.stages[0]!.present.length, batchSize: BATCH_SIZE });
  const open = await train('islands', runFile, VOLUNTEERS, workload.minStepMs);
  const defaults = storedJobOf(runFolderIn(open)).inner;
  // Several islands raise AdamW's learning rate to make up for their averaging, which one island does not need.
  const adamLearningRate = ONE_ISLAND_ADAM_SHARE * defaults.rate;
  // Each trial is a complete run of the same model, because narrower models and shorter runs favor other rates.
  const trials = await searchRate(defaults.rate, async (rate) => {
    const baseline = baselineRunFileOf(workload, CORPUS, { learningRate: rate, adamLearningRate });
    const folder = await train(`baseline-${rate}`, baseline, ONE_MACHINE);
    const validationLoss = lossOn('validation', folder, sequenceLength);
    console.error(`  validation loss at learning rate ${rate}: ${validationLoss.toFixed(4)}`);
    return { rate, validationLoss, folder };
  });
  const { folder: alone, rate: tunedRate } = trials[0]!;

  const history = await historyOf(runFolderIn(open));
  const rounds = history.merges.flatMap((merge) => merge.rounds);
  const meanIslands = history.merges.reduce(
    (sum, { rounds, tokens }, i) =>
      sum + (rounds.length * (tokens - (history.merges[i - 1]?.tokens ?? 0))) / history.merges.at(-1)!.tokens,
    0,
  );
  const activity = new Map(
    VOLUNTEERS.islands.map((_, i) => [islandName(i), readActivity(activityFileIn(open, islandName(i)))]),
  );
  const baselineHistory = await historyOf(runFolderIn(alone));
  const baselineActivity = new Map([[islandName(0), readActivity(activityFileIn(alone, islandName(0)))]]);
  const baselineRounds = baselineHistory.merges.flatMap((merge) => merge.rounds);
  // The baseline's last batch may reach beyond the islands' last row.
  const planned = mergedRows(baselineActivity, baselineRounds).slice(0, rows);
  const merged = mergedRows(activity, rounds);
  const { repeated, skipped } = compareRows(merged, planned);
  const goodput = (100 * merged.length) / [...activity.values()].flatMap(trainedRows).length;
  const [ours, theirs] = [open, alone].map((folder) => lossOn('test', folder, sequenceLength)) as [number, number];
  const gap = 100 * (ours / theirs - 1);
  const { parameters } = readSummary(runFolderIn(open))!;
  const distinct = Math.min(tokens, distinctTokens(open, runFile, tokens));

  const chart = path.join(home, 'pretraining.svg');
  const title = `Pretraining a model of ${(parameters / 1e6).toPrecision(3)} M parameters`;
  writeFileAtomic(chart, pretrainingChart(title, history, baselineHistory));
  console.error(`  chart: ${chart}`);
  const figure = (id: string, value: number, unit: string, target: string, met: boolean, note: string): Figure => ({
    ...{ id: `pretraining.${id}`, value, unit, target, note },
    // The short form only shows that the benchmark runs.
    met: short && id !== 'repeated' ? null : met,
  });
  const sizes = history.merges.map((merge) => merge.rounds.length);
  return [
    figure('parameters', parameters, '', `≥ ${MIN_PARAMETERS}`, parameters >= MIN_PARAMETERS, ''),
    figure('distinct-tokens', distinct, '', `≥ ${MIN_TOKENS}`, distinct >= MIN_TOKENS, `of ${tokens}`),
    figure(
      'loss-gap',
      gap,
      '%',
      `≤ ${MAX_GAP_PERCENT}`,
      gap <= MAX_GAP_PERCENT,
      `${ours.toFixed(4)} against ${theirs.toFixed(4)} at learning rate ${tunedRate} (islands: ${defaults.rate}) and batch size ${BASELINE_BATCH_SIZE} (islands' mean: ${(meanIslands * BATCH_SIZE).toFixed(1)}); one seed`,
    ),
    figure(
      'goodput',
      goodput,
      '%',
      `≥ ${MIN_GOODPUT_PERCENT}`,
      goodput >= MIN_GOODPUT_PERCENT,
      `${sizes.length} merges of ${Math.min(...sizes)} to ${Math.max(...sizes)} islands; ${history.rollbacks} rollbacks`,
    ),
    figure(
      'repeated',
      (repeated + skipped) * sequenceLength,
      'tokens',
      '0',
      repeated + skipped === 0,
      `${repeated} sequences merged twice and ${skipped} skipped, compared with the baseline's`,
    ),
    ...trials.map(({ rate, validationLoss }) => ({
      ...{ id: `pretraining.baseline.validation-loss.${rate}`, value: validationLoss, unit: 'nats/token' },
      ...{ target: null, met: null, note: `AdamW at ${adamLearningRate}; islands: ${defaults.adamRate}` },
    })),
  ];
}

/** The loss of a saved model on the held-out files of both sources. No run has read the test files. */
function lossOn(split: 'validation' | 'test', folder: string, sequenceLength: number): number {
  const data = SOURCES.flatMap((source) => ['--data', fileOf(CORPUS, source, split)]);
  const flags = ['--sequence-length', String(sequenceLength), '--tokens', '1000000', '--json'];
  const args = ['--disable-warning=ExperimentalWarning', ENTRY, 'eval', runFolderIn(folder), ...data, ...flags];
  return (JSON.parse(execFileSync(process.execPath, args, { encoding: 'utf8' })) as { loss: number }).loss;
}

/** The planned tokens, without those for which a source would begin a second epoch. */
function distinctTokens(folder: string, { data }: ReturnType<typeof runFileOf>, tokens: number): number {
  const { tokenizer } = loadFolderTokenizer(runFolderIn(folder));
  const { startTokens, weights } = data.phases[0]!;
  return data.sources.reduce((sum, { name, weight, paths }) => {
    const planned = weight * startTokens + weights[name] * (tokens - startTokens);
    return sum + Math.min(planned, tokenizer.encode(readFileSync(paths, 'utf8'), 'begins').length);
  }, 0);
}
