import { createHash } from 'node:crypto';
import { createReadStream, existsSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Plan } from '../../src/api/launch/estimate/dry-run.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { weightFiles } from '../../src/ml/models/shards.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import type { Figure } from '../common/figures.ts';
import { ask, begin } from './command.ts';
import { readByOthers } from './external-readers.ts';
import type { Peaks } from './process-peaks.ts';

export interface SizeCase {
  /** The `model` section of the run file. */
  readonly model: { readonly base: string; readonly lora?: object; readonly quantization?: string };
  /** `inner.recompute`, which an island with little memory also turns on by itself. */
  readonly recompute?: boolean;
  /** Default: embedded. */
  readonly engine?: 'pytorch';
  /** Default: 2. */
  readonly islands?: number;
  /** Targets for peak memory. `command` applies to each export, `sample` and `eval`. */
  readonly maxGB?: Partial<Peaks>;
}

/** Four one-step rounds exercise every stage. The resumed process merges three times, which reaches peak memory. */
const JOB = {
  data: path.join(PACKAGE_FOLDER, 'data/austen/persuasion.txt'),
  context: 256,
  batch: 1,
  // A long grace period keeps both islands in every merge on a slow machine, so both runs end bit-identical.
  // The codecs are named so that one island has the memory use of a member of a larger run.
  outer: { innerSteps: 1, graceS: 3600, upCodec: 'int4', downCodec: 'int4' },
  stop: { steps: 4 },
  checkpoints: { keepBest: false },
};
/** Maximum loss increase: four steps of fine-tuning must not degrade the base model. */
const MAX_LOSS_INCREASE = 0.02;
/** Two sample lengths, to separate the time per token from the load time. */
const SAMPLED = [8, 40] as const;

/** One case in its temporary folder. */
interface Workflow {
  readonly folder: string;
  readonly size: SizeCase;
  /** The arguments that choose the engine. */
  readonly engine: readonly string[];
  /** Writes the run file of a run with this name. @returns its path */
  runFile(run: string): string;
  logStage(what: string): void;
  figure(id: string, value: number, unit: string, note: string): Figure;
}

const withTarget = (of: Figure, target: string, met: boolean): Figure => ({ ...of, target, met });
const gb = (bytes: number): string => `${(bytes / 1e9).toFixed(2)} GB`;

/** @param short measure only the loss, and the memory of training and export */
export async function walk(folder: string, name: string, size: SizeCase, short: boolean): Promise<readonly Figure[]> {
  const { model, islands = 2, engine = 'embedded', recompute } = size;
  const startMs = performance.now();
  const flow: Workflow = {
    folder,
    size,
    engine: ['--engine', engine, '--device', 'cpu'],
    runFile(run) {
      const file = path.join(folder, `${run}.yaml`);
      const checks = short
        ? { evaluation: { tokens: JOB.context, everyMerges: 2 }, sample: { tokens: 2 } }
        : { evaluation: { tokens: 2048 }, sample: { tokens: 16 } };
      // JSON is valid YAML.
      writeFileSync(
        file,
        JSON.stringify({ ...JOB, ...checks, model, inner: { recompute, warmUpSteps: 2 }, islands, name: run }),
      );
      return file;
    },
    logStage: (what) => console.error(`${name} (${((performance.now() - startMs) / 1000).toFixed(0)} s): ${what} …`),
    figure: (id, value, unit, note) => ({ id: `sizes.${name}.${id}`, value, unit, target: null, met: null, note }),
  };
  const straight = short ? undefined : await trainAsPlanned(flow);
  const figures = [...(await trainInTwoParts(flow)), ...(straight?.figures ?? [])];
  if (straight !== undefined) {
    const same = straight.hash === (await hashOfModel(path.join(folder, 'runs/resumed')));
    figures.push(withTarget(flow.figure('resumed', same ? 1 : 0, '', 'a resumed run is bit-identical'), '1', same));
  }
  return [...figures, ...(await useModel(flow, short))];
}

/** No figure if the peak could not be measured. */
function memoryFigure({ figure, size }: Workflow, id: string, role: keyof Peaks, bytes: number, note = ''): Figure[] {
  if (bytes === 0) return [];
  const [of, maxGB] = [figure(`${id}-memory`, bytes / 1e9, 'GB', note), size.maxGB?.[role]];
  return [maxGB === undefined ? of : withTarget(of, `≤ ${maxGB}`, of.value <= maxGB)];
}

/** The larger of the peaks seen from outside and those that the processes reported. */
const peaksOf = ({ result, peaks }: { readonly result: Summary; readonly peaks: Peaks }) => ({
  island: Math.max(peaks.island, ...result.islandDetails.map(({ peakMemoryBytes }) => peakMemoryBytes)),
  coordinator: Math.max(peaks.coordinator, result.coordinatorMemoryBytes ?? 0),
});

/** Compares an uninterrupted run with its dry run. @returns also the hash of its model, which is then deleted */
async function trainAsPlanned({ folder, engine, runFile, logStage, figure }: Workflow) {
  logStage('dry run');
  const planned = await ask<Plan>(['train', runFile('straight'), '--dry-run', ...engine], folder);
  const estimate = planned.result;
  const needed = estimate.islands * estimate.memoryPerIslandBytes + estimate.coordinatorMemoryBytes;
  const free = process.availableMemory();
  // Fail early: an out-of-memory kill would invalidate the figures.
  if (needed > free)
    throw new Error(
      `The run needs ${gb(needed)} of memory, but only ${gb(free)} is available. Stop other programs and retry.`,
    );
  logStage('four steps');
  const trained = await ask<Summary>(['train', runFile('straight'), ...engine], folder);
  const { island, coordinator } = peaksOf(trained);
  const { wallS } = trained.result;
  const run = path.join(folder, 'runs/straight');
  const within = (id: string, ratio: number, note: string): Figure =>
    withTarget(figure(id, ratio, '× actual', note), '0.9 to 1.1', ratio >= 0.9 && ratio <= 1.1);
  const figures = [
    within('memory-told', estimate.memoryPerIslandBytes / island, `${gb(island)} per island`),
    within('coordinator-memory-told', estimate.coordinatorMemoryBytes / coordinator, gb(coordinator)),
    figure('dry-run', planned.wallS, 's', ''),
    figure('time-told', estimate.timeS / wallS, '× actual', `${wallS.toFixed(0)} s including start-up and saving`),
    figure('disk', bytesIn(run) / 1e9, 'GB', `this run; estimate for a long run: ${gb(estimate.diskBytes)}`),
  ];
  const hash = await hashOfModel(run);
  rmSync(run, { recursive: true });
  return { figures, hash };
}

async function trainInTwoParts(flow: Workflow): Promise<readonly Figure[]> {
  const { folder, size, engine, logStage, figure } = flow;
  logStage('training until the first merge');
  const first = await stopAfterMerge(flow);
  logStage('resuming');
  const resumed = await ask<Summary>(['train', '--resume', 'resumed', ...engine], folder);
  const { parameters, validationLoss } = resumed.result;
  const peak = (role: 'island' | 'coordinator', note: string): readonly Figure[] =>
    memoryFigure(flow, role, role, Math.max(first[role], peaksOf(resumed)[role]), note);
  const [before, after] = [validationLoss.before!, validationLoss.after!];
  return [
    ...peak(
      'island',
      `${(parameters / 1e6).toFixed(0)} M parameters; all processes${size.recompute === true ? '; inner.recompute' : ''}`,
    ),
    ...peak('coordinator', 'including saving the model and the final samples'),
    withTarget(
      figure('loss', after - before, 'nats/token', `${before.toFixed(4)} → ${after.toFixed(4)} in four steps`),
      `≤ ${MAX_LOSS_INCREASE}`,
      after - before <= MAX_LOSS_INCREASE,
    ),
  ];
}

async function stopAfterMerge({ folder, engine, runFile }: Workflow): Promise<Peaks> {
  const { child, done } = begin(['train', runFile('resumed'), ...engine], folder);
  const metrics = path.join(folder, 'runs/resumed/metrics.jsonl');
  const isRunning = (): boolean => child.exitCode === null && child.signalCode === null;
  while (isRunning() && !(existsSync(metrics) && readFileSync(metrics, 'utf8').includes('"kind":"merge"')))
    await sleep(200);
  child.kill('SIGINT');
  const { status, stderr, peaks } = await done;
  // 130 means interrupted after saving a checkpoint.
  if (status !== 130) throw new Error(`the interrupted run exited with ${status} instead of 130:\n${stderr}`);
  return peaks;
}

/** Exports, samples and evaluates the trained model. */
async function useModel(flow: Workflow, short: boolean): Promise<readonly Figure[]> {
  const { folder, size, logStage, figure } = flow;
  const exportAs = (format: string) => ask<{ readonly out: string }>(['export', 'resumed', '--format', format], folder);
  const sample = (tokens: number) => ask(['sample', 'resumed', '--tokens', `${tokens}`, '--temperature', '5'], folder);
  logStage('exports');
  const gguf = await exportAs('gguf');
  const ggufBytes = statSync(gguf.result.out).size;
  if (short) rmSync(gguf.result.out);
  const layout = await exportAs('transformers');
  const exports = [gguf, layout, ...(size.model.lora === undefined ? [] : [await exportAs('peft')])];
  const exportBytes = Math.max(...exports.map(({ peaks }) => peaks.command));
  const figures = [
    ...memoryFigure(flow, 'export', 'command', exportBytes, `the largest of ${exports.length} formats`),
    figure('export-gguf', gguf.wallS, 's', gb(ggufBytes)),
  ];
  if (short) return figures;
  logStage('sample and eval');
  const [few, many] = [await sample(SAMPLED[0]), await sample(SAMPLED[1])];
  const evaluated = await ask(['eval', 'resumed', '--tokens', String(JOB.context)], folder);
  logStage('loading the exports in other tools');
  const others = await readByOthers(path.join(folder, 'runs/resumed'), gguf.result.out, layout.result.out);
  return [
    ...figures,
    ...memoryFigure(flow, 'sample', 'command', many.peaks.command),
    ...memoryFigure(flow, 'eval', 'command', evaluated.peaks.command),
    figure('sampling', (1000 * (many.wallS - few.wallS)) / (SAMPLED[1] - SAMPLED[0]), 'ms/token', ''),
    ...others.map(({ reader, furthest, most: tolerance, note }) =>
      withTarget(figure(reader, furthest, 'nats', note), `≤ ${tolerance}`, furthest <= tolerance),
    ),
  ];
}

async function hashOfModel(run: string): Promise<string> {
  const hash = createHash('sha256');
  for (const file of weightFiles(run)) for await (const piece of createReadStream(file)) hash.update(piece as Buffer);
  return hash.digest('hex');
}

const bytesIn = (folder: string): number =>
  readdirSync(folder, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .reduce((sum, { parentPath, name }) => sum + statSync(path.join(parentPath, name)).size, 0);
