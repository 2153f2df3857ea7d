import { readdirSync, rmSync, statSync } from 'node:fs';
import path from 'node:path';
import { writeRunFile } from '../../../coordinator/config/run-file.ts';
import type { LiveRecord } from '../../../coordinator/report/records.ts';
import type { BuiltinRun } from '../../../coordinator/run/prepare/prepare-run.ts';
import { placeOfModel } from '../../../data/hub/model.ts';
import { mapData } from '../../../data/loading/data-access.ts';
import { isRemoteData, trustedFiles } from '../../../data/loading/data-files.ts';
import { openJobCorpus } from '../../../data/loading/job-data.ts';
import type { Passages } from '../../../data/text/corpus.ts';
import type { Document } from '../../../data/text/records.ts';
import { isMixture } from '../../../exchange/protocol/run-file/mixture.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { isLanguage } from '../../../ml/models/model.ts';
import { HelioError } from '../../../util/errors.ts';
import { writeFileAtomic, writePiecesAtomic } from '../../../util/files.ts';
import { DEFAULT_SPILL_MB } from '../../../util/floats.ts';
import { scratchFolder } from '../../../util/scratch-folder.ts';
import { stateFolder } from '../../../util/state-folder.ts';
import { type LocalRunOptions, runLocally } from '../local/local-run.ts';

export interface TrialMeasurements {
  readonly tokensPerS: number;
  readonly islandMemoryBytes: number;
  readonly coordinatorMemoryBytes: number;
  /** Seconds per merge (waiting and transfer), and seconds per validation token. */
  readonly mergeS: number;
  readonly validationS: number;
  /** Sizes on disk after the trial run. */
  readonly islandCheckpointBytes: number;
  readonly coordinatorCheckpointBytes: number;
  readonly modelBytes: number;
}

export interface TrialOptions extends Pick<LocalRunOptions, 'device' | 'engineArguments'> {
  readonly threads: number;
  readonly environment: NodeJS.ProcessEnv;
  readonly signal: AbortSignal;
  /** Called with a short description whenever the work reaches a new stage. */
  readonly onStage?: (stage: string) => void;
}

/** Merges per fragment. Memory grows over the first few merges, until freed buffers are reused. */
const MERGES = { quick: 5, slow: 3 } as const;
/** Inner steps between merges if steps are cheap. */
const QUICK_STEPS = 5;
/** A step with fewer floating-point operations counts as cheap. */
const QUICK_OPERATIONS = 3e10;
/** A corpus up to this size fits in an island's memory and is used whole. A larger one is sampled. */
const LONG_TEXT_BYTES = 64 * 2 ** 20;
const SAMPLE_BYTES = 4 * 2 ** 20;

/**
 * Runs a few steps with one island, in real processes and a temporary folder. Memory is measured instead of computed,
 * because training, merges, validation and checkpoints all need more than the parameters.
 *
 * @returns undefined if `options.signal` aborts
 */
export async function runTrial(prepared: BuiltinRun, options: TrialOptions): Promise<TrialMeasurements | undefined> {
  const folder = scratchFolder(stateFolder(options.environment), 'rehearsal');
  try {
    const job = await shortened(prepared, folder);
    const file = path.join(folder, 'run.yaml');
    writeFileAtomic(file, writeRunFile(job));
    return await measure(file, job, options);
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

async function measure(file: string, job: Job, options: TrialOptions): Promise<TrialMeasurements | undefined> {
  const rates: number[] = [];
  let validated = 0;
  const { onStage = () => {} } = options;
  onStage('starting a coordinator');
  const { summary, folder } = await runLocally({
    serveArguments: [file, '--runs', path.join(path.dirname(file), 'runs')],
    engineArguments: options.engineArguments ?? [['--device', options.device ?? 'cpu']],
    threads: options.threads,
    // Measures the memory that the run needs, not what it takes when there is some to spare.
    variables: { HELIOTROPE_SPILL_MB: options.environment.HELIOTROPE_SPILL_MB || String(DEFAULT_SPILL_MB) },
    onServing: () => onStage('starting one island and sending it the model'),
    onRecord: (record) => {
      if (record.kind === 'progress' && record.progress.tokensPerS > 0) rates.push(record.progress.tokensPerS);
      if (record.kind === 'evaluation') validated += record.tokens;
      const stage = stageAfter(record, job.stop.steps);
      if (stage !== undefined) onStage(stage);
    },
    onNotice: () => {},
    signal: options.signal,
  });
  if (options.signal.aborted) return undefined;
  const island = summary?.islandDetails[0];
  if (summary?.status !== 'finished' || island === undefined) {
    throw new HelioError(
      'HELIO-5002',
      `The trial run of ${job.stop.steps} steps did not finish${summary === undefined ? '' : `: ${summary.reason}`}.`,
      'Start the run without --dry-run: its events.log will show the cause.',
    );
  }
  const { waitS, exchangeS, evaluateS, peakMemoryBytes } = island;
  return {
    tokensPerS: medianRate(rates) ?? island.tokens / island.computeS,
    islandMemoryBytes: peakMemoryBytes,
    coordinatorMemoryBytes: summary.coordinatorMemoryBytes ?? 0,
    mergeS: (waitS + exchangeS) / summary.merges,
    validationS: evaluateS / Math.max(1, validated),
    islandCheckpointBytes: bytesIn(path.join(folder, 'islands')),
    coordinatorCheckpointBytes: bytesIn(path.join(folder, 'blobs')),
    modelBytes: bytesIn(folder, /\.safetensors$/),
  };
}

function stageAfter(record: LiveRecord, steps: number): string | undefined {
  if (record.kind === 'merge') return `trained and merged step ${record.runStep} of ${steps}`;
  if (record.kind !== 'phase') return undefined;
  const stages: Partial<Record<typeof record.phase, string>> = {
    measuring: 'timing a validation',
    training: `timing ${steps} training steps`,
    concluding: 'saving a checkpoint and the model, to measure their size',
  };
  return stages[record.phase];
}

/** The median, without the first step, which includes the engine's warm-up. */
function medianRate(rates: readonly number[]): number | undefined {
  const sorted = rates.slice(rates.length > 2 ? 1 : 0).toSorted((a, b) => a - b);
  return sorted[Math.floor(sorted.length / 2)];
}

/** The job reduced to one island and a few steps, with the same memory use per island. */
async function shortened(prepared: BuiltinRun, folder: string): Promise<Job> {
  const { job, model, preparation, dataFolder, parameterCount } = prepared;
  const operations = 6 * parameterCount * job.batch * (isLanguage(model) ? job.context : 1);
  const { fragments, overlapSteps, quorum } = job.outer;
  const minSteps = Math.max(fragments, overlapSteps > 0 ? 2 : 1);
  const pace = operations < QUICK_OPERATIONS ? 'quick' : 'slow';
  const innerSteps = Math.min(job.outer.innerSteps, pace === 'quick' ? Math.max(minSteps, QUICK_STEPS) : minSteps);
  const place = (named: string): string => (isRemoteData(named) ? named : path.resolve(dataFolder, named));
  const { base } = job.model;
  const hasOwnTokenizer = preparation.kind === 'text' && (base === undefined || Object.keys(job.tokenizer).length > 0);
  if (hasOwnTokenizer)
    for (const [name, text] of Object.entries({ ...preparation.beside, 'tokenizer.json': preparation.tokenizerJson }))
      writeFileAtomic(path.join(folder, name), text);
  return {
    ...(await withSampledData(mapData(job, place), folder)),
    name: 'rehearsal',
    tasks: undefined,
    reportTo: undefined,
    publish: undefined,
    energy: { ...job.energy, plan: undefined },
    islands: 1,
    model: base === undefined ? job.model : { ...job.model, base: placeOfModel(base, dataFolder) },
    tokenizer: hasOwnTokenizer ? { path: 'tokenizer.json' } : job.tokenizer,
    outer: {
      ...job.outer,
      // The trial times rounds of a known length.
      schedule: job.outer.schedule === 'fixed' ? 'fixed' : undefined,
      maxTrafficGB: undefined,
      innerSteps,
      startSteps: 0,
      overlapSteps: Math.min(overlapSteps, innerSteps - 1),
      quorum: quorum === 'all' ? quorum : 1,
      // These need several islands. Masked updates have the size of the f32 updates that replace them.
      secureAggregation: undefined,
      differentialPrivacy: undefined,
      sampling: undefined,
    },
    // The loss after a few shortened rounds says nothing about the real run.
    stop: { steps: MERGES[pace] * innerSteps, divergence: false },
    evaluation: { everyMerges: 1, tokens: Math.min(job.evaluation.tokens, 2 * job.batch * job.context) },
    checkpoints: { ...job.checkpoints, maxTimeShare: undefined },
    sample: { ...job.sample, tokens: 1 },
  };
}

/** Replaces a large corpus, which islands would tokenize to disk, with its first few megabytes. */
async function withSampledData(job: Job, folder: string): Promise<Job> {
  // `recordOf` cannot write preference pairs, and a mixture is streamed.
  if (!('paths' in job.data) || job.dpo !== undefined || isMixture(job)) return job;
  const { training } = await openJobCorpus(job, trustedFiles(job, folder));
  if (training.bytes <= LONG_TEXT_BYTES) return job;
  const file = path.join(folder, 'sample.jsonl');
  writePiecesAtomic(file, linesOf(training));
  const { field: _, ...data } = job.data;
  // The fraction of a large corpus may hold nothing of the sample.
  return { ...job, data: { ...data, paths: [file], heldOut: data.heldOut && Math.max(data.heldOut, 0.1) } };
}

function* linesOf(passages: Passages): Generator<Uint8Array> {
  let bytes = 0;
  for (const document of passages.documents()) {
    const line = new TextEncoder().encode(`${JSON.stringify(recordOf(document))}\n`);
    yield line;
    bytes += line.length;
    if (bytes > SAMPLE_BYTES) return;
  }
}

const recordOf = ({ text, prompt, conversation }: Document): object =>
  conversation ?? (prompt === undefined ? { text } : { prompt, completion: text });

function bytesIn(folder: string, name = /./): number {
  const files = readdirSync(folder, { recursive: name.source === '.', withFileTypes: true });
  return files
    .filter((entry) => entry.isFile() && name.test(entry.name))
    .reduce((sum, entry) => sum + statSync(path.join(entry.parentPath, entry.name)).size, 0);
}
