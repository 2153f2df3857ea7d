/** Reads a job's data with the readers that train on them, and describes the first examples. */

import { atSettingLine } from '../../coordinator/config/checks/setting-lines.ts';
import { refuseImagePaths } from '../../coordinator/config/submitted-run.ts';
import { openRlTask } from '../../coordinator/rl/task.ts';
import { workloadOf } from '../../coordinator/run/market/workload.ts';
import { keyWarnings } from '../../coordinator/run/prepare/key-warnings.ts';
import { type BuiltinRun, prepareRun } from '../../coordinator/run/prepare/prepare-run.ts';
import { verificationPackagesOf } from '../../coordinator/run/verification/host-ability.ts';
import { whyUnverifiable } from '../../coordinator/run/verification/verifiable.ts';
import { describeTokens, firstDocuments } from '../../coordinator/run/views/record-preview.ts';
import { type ExampleSet, rowsOfSet } from '../../data/examples.ts';
import { labelNames } from '../../data/labeled/labels.ts';
import { type ClassifierPreparation, readClassifierExamples } from '../../data/loading/classifier-data.ts';
import { trustedFiles } from '../../data/loading/data-files.ts';
import { classesOf, imageFormatOf } from '../../data/loading/image-data.ts';
import { readExamples } from '../../data/loading/job-data.ts';
import { labelText } from '../../data/tables/labels.ts';
import { openTable, type TablePart } from '../../data/tables/table-parts.ts';
import { tokenize } from '../../data/text/tokenized-text.ts';
import { MASKED } from '../../data/token-stream.ts';
import { plannedStepsOf } from '../../exchange/outer/planned-steps.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { trainsBuiltinModel } from '../../exchange/protocol/run-file/run-kind.ts';
import { wantsFor } from '../../market/agents/tenant/requirements.ts';
import { HelioError } from '../../util/errors.ts';
import { count } from '../../util/format.ts';
import { foldName } from '../../util/formats/cells.ts';
import type { Preview, Sample } from './schema.ts';

const DOCUMENTS = 5;
const MAX_TOKENS = { conversations: 1_024, text: 256 } as const;
const EXAMPLE_CELLS = 3;
const MAX_CELL_CHARS = 60;
const MAX_IMAGES = 60;
const MAX_IMAGES_PER_CLASS = 6;
const MAX_IMAGE_SIDE = 64;

/** @throws HelioError HELIO-1006 if the built-in islands cannot train the job */
export function requireBuiltin(job: Job): void {
  if (trainsBuiltinModel(job)) return;
  throw new HelioError(
    'HELIO-1006',
    `The run ${job.name} is a federated query or trains an external model, so only invited islands can work on it.`,
    'Submit it without a preview or an estimate, and invite its islands.',
  );
}

/**
 * @param submitted a job with absolute paths
 * @param source its run file, whose keys without effect are reported
 * @throws HelioError the error with which the run would fail to start
 */
export async function previewOf(submitted: Job, source?: string): Promise<Preview> {
  requireBuiltin(submitted);
  const run = await prepareRun(submitted, '/').catch((error) =>
    Promise.reject(atSettingLine(error, 'run.yaml', source)),
  );
  return previewOfRun(run, source).finally(run.close);
}

export async function previewOfRun(run: BuiltinRun, source?: string): Promise<Preview> {
  const { job, targets } = run;
  refuseImagePaths(job);
  const { islands, batch, context, stop } = job;
  const totalSteps = plannedStepsOf(job);
  return {
    sample: (await promptSample(run)) ?? (await sampleOf(run)),
    settings: { islands, steps: stop.steps, batch, context, learningRate: job.inner.rate },
    totalSteps,
    parameters: run.parameterCount,
    trainedParameters: run.trainedCount,
    training: run.trainingTokens,
    validation: run.heldOutTokens,
    targetsPerEpoch: targets.perEpoch,
    targets: Math.round(Math.min(totalSteps * targets.perStep, stop.tokens ?? Number.POSITIVE_INFINITY)),
    notices: [...run.notices, ...(source === undefined ? [] : keyWarnings(source, run))],
    order: { ...wantsFor(job, islands, run.parameterCount, {}), workload: workloadOf(run) },
    whyUnverified: whyUnverifiable(job, run.trainedCount) ?? null,
    verificationPackages: verificationPackagesOf(run),
  };
}

/** The held-out prompts of a reinforcement learning run, as islands receive them; undefined for other runs. */
async function promptSample(run: BuiltinRun): Promise<Sample | undefined> {
  const task = await openRlTask(run, () => {});
  if (task === undefined) return undefined;
  await task.close();
  const documents = task.heldOut.slice(0, DOCUMENTS).map(({ tokens }) => {
    const shown = Uint32Array.from(tokens.slice(0, MAX_TOKENS.conversations), (id) => MASKED + id);
    return { tokens: describeTokens(run.tokenizer!, shown, run.job), hasMore: tokens.length > shown.length };
  });
  return { kind: 'conversations', documents };
}

async function sampleOf(run: BuiltinRun): Promise<Sample> {
  const { job, preparation, tokenizer, readings = [] } = run;
  const files = trustedFiles(job, '/');
  if (preparation.kind === 'classifier') return classifierSample(files, preparation);
  if (preparation.kind === 'images') {
    const { channels, height, width } = imageFormatOf(preparation);
    const { set } = await readExamples(job, files, preparation);
    return imageSample(set, classesOf(preparation), [channels, height, width]);
  }
  if (preparation.kind === 'table') {
    const targets = preparation.layout.targets.map(({ name }) => name);
    const [part] = await openTable(files.slice(0, 1), targets);
    return {
      kind: 'table',
      columns: readings.map((column) => ({ ...column, examples: examplesOf(part!, column.name) })),
    };
  }
  const first = await firstDocuments(run, DOCUMENTS);
  const kind = first.some(({ conversation }) => conversation !== undefined) ? 'conversations' : 'text';
  const { tokens, documents: starts } = tokenize(tokenizer!, first);
  const documents = Array.from(starts.subarray(0, DOCUMENTS), (start, i) => {
    const length = (starts[i + 1] ?? tokens.length) - start;
    const shown = tokens.read(start, Math.min(length, MAX_TOKENS[kind]));
    return { tokens: describeTokens(tokenizer!, shown, job), hasMore: length > shown.length };
  });
  return { kind, documents };
}

const examplesOf = (part: TablePart, name: string): string[] =>
  (part.column(name) ?? []).slice(0, EXAMPLE_CELLS).map((cell) => String(cell ?? '').slice(0, MAX_CELL_CHARS));

async function classifierSample(files: readonly string[], preparation: ClassifierPreparation): Promise<Sample> {
  const { input, labels, shape } = preparation;
  const names = labelNames(labels);
  if (input.kind === 'images')
    return imageSample((await readClassifierExamples(preparation, files, 0, false)).set, names, shape);
  const targets = labels.layout.targets.map(({ name }) => name);
  const parts = await openTable(files, targets);
  const readings = {
    feature: `text, up to ${count(input.context, 'token')}`,
    target: labels.task === 'regression' ? 'number' : count(names.length, 'label'),
    ignored: 'not read',
  };
  const columns = parts[0]!.header.map((name) => {
    const isIn = (list: readonly string[]): boolean => list.map(foldName).includes(foldName(name));
    const role = isIn(targets)
      ? ('target' as const)
      : isIn(input.columns)
        ? ('feature' as const)
        : ('ignored' as const);
    const missing = parts.flatMap((part) => part.column(name) ?? []).filter((cell) => labelText(cell) === '');
    return { name, role, description: readings[role], missing: missing.length, examples: examplesOf(parts[0]!, name) };
  });
  return { kind: 'table', columns };
}

function imageSample(set: ExampleSet, names: readonly string[], shape: readonly number[]): Sample {
  const [channels, height, width] = shape as [number, number, number];
  const perClass = Math.min(MAX_IMAGES_PER_CLASS, Math.ceil(MAX_IMAGES / names.length));
  const classes = names.map((name) => ({ name, count: 0, images: [] as ReturnType<typeof thumbnail>[] }));
  const pixelsOf = rowsOfSet(set).features;
  for (let row = 0; row < set.count; row++) {
    const label = Number(set.targets[row]);
    const entry = classes[label]!;
    if (entry.count++ < perClass && label < MAX_IMAGES)
      entry.images.push(thumbnail(pixelsOf(row), channels, height, width));
  }
  return { kind: 'images', width, height, channels, classes };
}

/** @param pixels [channels, height, width], from 0 to 1 */
function thumbnail(pixels: ArrayLike<number>, channels: number, fullHeight: number, fullWidth: number) {
  const stride = Math.ceil(Math.max(fullHeight, fullWidth) / MAX_IMAGE_SIDE);
  const [height, width] = [Math.ceil(fullHeight / stride), Math.ceil(fullWidth / stride)];
  const rgba = Buffer.alloc(4 * height * width, 255);
  for (let at = 0; at < height * width; at++)
    for (let color = 0; color < 3; color++) {
      const [y, x] = [Math.floor(at / width) * stride, (at % width) * stride];
      rgba[4 * at + color] = Math.round(255 * pixels[((channels < 3 ? 0 : color) * fullHeight + y) * fullWidth + x]!);
    }
  return { width, height, rgba: rgba.toString('base64') };
}
