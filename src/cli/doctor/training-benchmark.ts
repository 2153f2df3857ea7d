/** Trains a real run with one local island and the default settings, and measures its throughput and energy. */
import { rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setInterval as every } from 'node:timers/promises';
import { runLocally } from '../../api/launch/local/local-run.ts';
import { type Origin, worstQuality } from '../../energy/figure.ts';
import type { Meter } from '../../energy/meters/core/reading.ts';
import { machineMeter } from '../../energy/meters/machine/machine.ts';
import { type Selection, selectionArguments } from '../../ml/engine-choice/selection.ts';
import { HelioError } from '../../util/errors.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { integer } from '../../util/format.ts';
import { PACKAGE_FOLDER } from '../../util/package.ts';
import { scratchFolder } from '../../util/scratch-folder.ts';

export interface TrainingRates {
  /** Length of the measured interval. It leaves out the first round, with its warm-up and compilation. */
  readonly measuredS: number;
  /** Per second of wall time, so merges, validation and checkpoints lower it. */
  readonly tokensPerS: number;
  /** The share of wall time spent in training steps. */
  readonly utilization: number;
  /** Energy use of the whole CPU and all GPUs, other programs included. Null without a power reading. */
  readonly energy: ({ readonly joulesPerToken: number; readonly watts: number } & Origin) | null;
}

export interface TrainingBenchmark extends TrainingRates {
  readonly parameters: number;
  readonly sequenceLength: number;
  readonly batchSize: number;
  readonly validationLoss: { readonly before: number | null; readonly after: number | null };
}

/** An island's totals at a time. */
export interface ProgressSample {
  readonly atS: number;
  readonly tokens: number;
  readonly computeS: number;
}

export interface PowerSample {
  readonly atS: number;
  readonly watts: number;
  readonly origin: Origin;
}

export interface BenchmarkOptions {
  readonly trainingMinutes: number;
  /** Ends the training early. The rounds that were merged until then are measured. */
  readonly signal: AbortSignal;
  readonly say: (sentence: string) => void;
  readonly meter?: Meter;
}

/** A small model leaves a GPU idle between kernels, and a CPU would not finish a round of the large one. */
const MODELS = {
  gpu: { model: { architecture: 'llama', layers: 12, hiddenSize: 768, heads: 12 }, sequenceLength: 512, batchSize: 8 },
  cpu: { model: { architecture: 'llama', layers: 5, hiddenSize: 128, heads: 4 }, sequenceLength: 128, batchSize: 8 },
} as const;
const POWER_INTERVAL_MS = 1_000;
const PROGRESS_INTERVAL_S = 15;

const nowS = (): number => performance.now() / 1000;

/** @returns the rates between the first and the last sample of `progress`; undefined if no token lies between them */
export function trainingRates(
  progress: readonly ProgressSample[],
  power: readonly PowerSample[],
): TrainingRates | undefined {
  const [first, last] = [progress[0], progress.at(-1)];
  if (first === undefined || last === undefined || last.tokens <= first.tokens) return undefined;
  const measuredS = last.atS - first.atS;
  const tokensPerS = (last.tokens - first.tokens) / measuredS;
  // The two times come from different processes, so their ratio can be slightly above 1.
  const utilization = Math.min(1, (last.computeS - first.computeS) / measuredS);
  const inside = power.filter(({ atS }) => atS > first.atS && atS <= last.atS);
  if (inside.length === 0) return { measuredS, tokensPerS, utilization, energy: null };
  const watts = inside.reduce((sum, each) => sum + each.watts, 0) / inside.length;
  const quality = worstQuality(inside.map(({ origin }) => origin.quality));
  const { origin } = inside.findLast((each) => each.origin.quality === quality)!;
  return { measuredS, tokensPerS, utilization, energy: { joulesPerToken: watts / tokensPerS, watts, ...origin } };
}

/** Polls the meter until `signal` aborts. */
async function samplePower(meter: Meter, signal: AbortSignal): Promise<readonly PowerSample[]> {
  const samples: PowerSample[] = [];
  for await (const _ of every(POWER_INTERVAL_MS)) {
    if (signal.aborted) break;
    for (const outcome of await meter.read())
      if (outcome.ok && outcome.quantity === 'compute-power')
        samples.push({ atS: nowS(), watts: outcome.reading.value, origin: outcome.reading.origin });
  }
  await meter.close();
  return samples;
}

/** @returns a listener for the island's reports, which says how far training is every {@link PROGRESS_INTERVAL_S} */
export function progressReporter(trainingS: number, say: (sentence: string) => void): (sample: ProgressSample) => void {
  let startS: number | undefined;
  let saidS = 0;
  return ({ atS, tokens }) => {
    if (tokens === 0) return;
    startS ??= atS;
    const elapsedS = atS - startS;
    if (elapsedS < saidS + PROGRESS_INTERVAL_S || elapsedS > trainingS) return;
    saidS = elapsedS;
    say(`${integer(elapsedS)} of ${integer(trainingS)} s: ${integer(tokens)} tokens trained`);
  };
}

const notMeasured = (reason: string | undefined): HelioError =>
  new HelioError(
    'HELIO-5002',
    `The benchmark could not measure two rounds of training${reason === undefined ? '' : `: ${reason}`}.`,
    'Close other programs that use the CPU or the GPU, and run it again.',
  );

/** @throws HelioError the run's error, or HELIO-5002 if it ends before its second merge */
export async function benchmarkTraining(selection: Selection, options: BenchmarkOptions): Promise<TrainingBenchmark> {
  const { trainingMinutes, signal, say, meter = machineMeter() } = options;
  // The run would first train its tokenizer, and only then stop.
  if (signal.aborted) throw notMeasured('it was stopped before it started');
  const { model, ...batch } = MODELS[selection.gpus === undefined ? 'cpu' : 'gpu'];
  const folder = scratchFolder(tmpdir(), 'heliotrope-benchmark');
  const file = path.join(folder, 'benchmark.yaml');
  const data = path.join(PACKAGE_FOLDER, 'data/austen');
  const run = { data, tokenizer: { vocabularySize: 1024 }, model, ...batch, islands: 1 };
  // A fast GPU makes many passes over the six novels, so that a rising validation loss is no fault here.
  writeFileAtomic(file, JSON.stringify({ ...run, stop: { minutes: trainingMinutes, divergence: false } }));

  const ended = new AbortController();
  const power = samplePower(meter, ended.signal);
  // The island's last report before each merge: the interval then holds whole rounds, and only merged steps.
  const atMerges: ProgressSample[] = [];
  let latest: ProgressSample | undefined;
  const reportProgress = progressReporter(60 * trainingMinutes, say);
  const { summary } = await runLocally({
    serveArguments: [file, '--runs', path.join(folder, 'runs')],
    engineArguments: [selectionArguments({ ...selection, mayFallBack: false })],
    onServing: () => {},
    onRecord: (record) => {
      if (record.kind === 'progress') {
        latest = { ...record.progress, atS: nowS() };
        reportProgress(latest);
      }
      if (record.kind === 'merge' && latest !== undefined) atMerges.push(latest);
    },
    onNotice: say,
    signal,
  }).finally(() => {
    ended.abort();
    rmSync(folder, { recursive: true, force: true });
  });
  const rates = trainingRates(atMerges, await power);
  if (summary === undefined || summary.status === 'failed' || rates === undefined) throw notMeasured(summary?.reason);
  const { before, after } = summary.validationLoss;
  return { parameters: summary.parameters, ...batch, validationLoss: { before, after }, ...rates };
}
