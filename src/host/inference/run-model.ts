import { existsSync, statSync } from 'node:fs';
import { mkdir, rm, writeFile } from 'node:fs/promises';
import path from 'node:path';
import type { DownloadFormat, Inference, InputColumn } from '../../api/schemas/inference.ts';
import { weightBlobs } from '../../coordinator/run/checkpoints/run-checkpoint.ts';
import { descriptionOf } from '../../coordinator/run/checkpoints/run-description.ts';
import { hasModel } from '../../coordinator/run/checkpoints/trained-model.ts';
import type { RunSource } from '../../coordinator/run/views/run-source.ts';
import { refuseChangedWeights } from '../../coordinator/run-folder/model-checks.ts';
import { readPreparationFile } from '../../coordinator/run-folder/preparation-file.ts';
import { readStoredSummary } from '../../coordinator/run-folder/summary-file.ts';
import type { Column } from '../../data/tables/layout.ts';
import { runKindOf, trainsBuiltinModel } from '../../exchange/protocol/run-file/run-kind.ts';
import { HelioError } from '../../util/errors.ts';
import { unlessDamaged } from '../../util/json-file.ts';
import { BLOBS, type Weights } from './tasks.ts';

/** Describes a run's model without loading it: its input, its newest weights and its formats. */

const FINAL = 'final';

export async function inferenceOf(source: RunSource): Promise<Inference> {
  const newest = await newestOf(source);
  return {
    input: source.live === undefined && newest === undefined ? null : inputOf(source),
    trained: newest === undefined ? null : { checkpoint: newest.id, runStep: newest.runStep },
    formats: newest?.id === FINAL ? formatsOf(source) : [],
  };
}

const isLanguageRun = ({ folder, job }: RunSource): boolean =>
  runKindOf(job).name !== 'external' && existsSync(path.join(folder, 'tokenizer.json'));

export function inputOf(source: RunSource): Inference['input'] {
  const { job, folder } = source;
  if (!trainsBuiltinModel(job) || job.model.personal !== undefined) return null;
  // Not from its preparation, which has a whole tokenizer.
  if (job.model.classifier !== undefined) {
    const names = ('text' in job.data && job.data.text) || [];
    const columns = names.map((name): InputColumn => ({ name, kind: 'text', values: [], mean: null }));
    return job.model.classifier.input === 'text' ? { kind: 'table', columns } : { kind: 'images' };
  }
  if (isLanguageRun(source)) {
    const { chat, prompt = '' } = job.sample;
    return { kind: chat === true ? 'chat' : 'text', prompt, isPretrained: job.model.base !== undefined };
  }
  const preparation = readPreparationFile(folder);
  if (preparation?.kind === 'table') return { kind: 'table', columns: preparation.layout.features.flatMap(columnOf) };
  return preparation?.kind === 'images' ? { kind: 'images' } : null;
}

function columnOf(column: Column): readonly InputColumn[] {
  const { name } = column;
  if (column.kind === 'category') return [{ name, kind: 'category', values: [...column.values], mean: null }];
  if (column.indicates !== undefined) return [];
  if (column.boolean === true) return [{ name, kind: 'category', values: ['true', 'false'], mean: null }];
  const kind = column.date === true ? 'date' : column.clock === undefined ? 'number' : 'time';
  return [{ name, kind, values: [], mean: kind === 'number' ? (column.fill ?? null) : null }];
}

/** The folder with the final model's LoRA adapter in the PEFT layout, if there is one. */
export const adapterFolder = (folder: string): string | undefined =>
  [path.join(folder, 'adapter'), folder].find((each) => existsSync(path.join(each, 'adapter_config.json')));

/** The export formats that apply to the final model. */
export function formatsOf(source: RunSource): DownloadFormat[] {
  // GGUF and ONNX files are written only for the embedded engine's families.
  const { tensors, classifier } = source.job.model;
  const isEmbedded = runKindOf(source.job).name !== 'external' && (tensors ?? classifier) === undefined;
  return [
    'hf',
    ...(isEmbedded && isLanguageRun(source) ? (['gguf', 'gguf-q8_0'] as const) : []),
    ...(isEmbedded ? (['onnx'] as const) : []),
    ...(adapterFolder(source.folder) === undefined ? [] : (['peft'] as const)),
  ];
}

interface Newest {
  readonly id: string;
  readonly runStep: number;
  /** The hashes of a live checkpoint's weights by part. */
  readonly blobs?: Readonly<Record<string, string>>;
}

/** A run that was resumed and has not ended again is ahead of the model in its folder. */
function savedStepOf(source: RunSource): number {
  const { state, runStep } = source.now();
  const summary = unlessDamaged(() => readStoredSummary(source.folder));
  const lastStep = state === 'finished' || state === 'interrupted' ? runStep : (summary?.steps ?? runStep);
  return summary?.diverged?.keptStep ?? summary?.best?.step ?? lastStep;
}

/** The store of a run that is being saved is closed, and a model in its folder may be from before it was resumed. */
async function newestOf(source: RunSource): Promise<Newest | undefined> {
  const { live, folder } = source;
  if (live === undefined) return hasModel(folder) ? { id: FINAL, runStep: savedStepOf(source) } : undefined;
  try {
    const stored = new Map((await live.store.checkpoints()).map(({ id, blobs }) => [id, blobs]));
    const records = await source.history.records({ kinds: ['checkpoint'], most: 1 });
    const record = records.at(-1)?.record;
    const named = record?.kind === 'checkpoint' ? stored.get(record.checkpoint) : undefined;
    if (record?.kind !== 'checkpoint' || named === undefined) return undefined;
    return { id: record.checkpoint, runStep: record.runStep, blobs: weightBlobs(named) };
  } catch (error) {
    if (source.possible().length === 0) return undefined;
    throw error;
  }
}

/** @throws HelioError HELIO-1006 if the run has no trained weights yet */
export async function requireTrained(source: RunSource): Promise<Newest> {
  const newest = await newestOf(source);
  if (newest !== undefined) return newest;
  throw new HelioError(
    'HELIO-1006',
    `${source.run} has no trained model yet.`,
    source.live === undefined ? 'Resume the run.' : 'Wait for the next checkpoint.',
  );
}

/** A removed run's name can be used again, so a key includes when a file of the run was written. */
const stampOf = (folder: string, file: string): number | undefined =>
  statSync(path.join(folder, file), { throwIfNoEntry: false })?.mtimeMs;

/** The model in a run's folder, or in any model folder. */
export const savedWeights = (folder: string): Weights => ({
  kind: 'final',
  key: `${folder} final ${stampOf(folder, 'config.json')}`,
  folder,
});

export function baseWeights({ folder, live }: RunSource): Weights {
  return {
    kind: 'base',
    key: `${folder} base ${stampOf(folder, 'run.yaml')}`,
    folder,
    run: live && descriptionOf(live.prepared),
  };
}

/** The newest trained weights. A live checkpoint is copied to `scratch` first, because the run may delete it. */
export async function trainedWeights(
  source: RunSource,
  scratch: string,
): Promise<{ readonly weights: Weights; readonly runStep: number }> {
  const { folder, live } = source;
  const { runStep, blobs } = await requireTrained(source);
  await refuseChangedWeights(folder);
  if (live === undefined || blobs === undefined) return { runStep, weights: savedWeights(folder) };
  const hashes = Object.values(blobs);
  const copies = path.join(scratch, BLOBS);
  if (!hashes.every((hash) => existsSync(path.join(copies, hash)))) {
    const clear = (): Promise<void> => rm(copies, { recursive: true, force: true });
    await clear();
    await mkdir(copies);
    try {
      for (const hash of hashes) await writeFile(path.join(copies, hash), live.blobs.getPieces(hash));
    } catch (cause) {
      await clear();
      const what = `The checkpoint of step ${runStep} could not be copied. A newer one may have replaced it.`;
      throw new HelioError('HELIO-3006', what, 'Try again.', { cause });
    }
  }
  return {
    runStep,
    weights: { kind: 'checkpoint', key: `${folder} ${hashes}`, folder, run: descriptionOf(live.prepared), blobs },
  };
}
