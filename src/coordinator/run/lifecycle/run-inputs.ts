/**
 * Keeps a run from resuming with another split, tokenizer or meaning of its weights. The base, the content of data
 * files and the data order have their own checks: `requireSameBase`, `trainingHash`, `validationHash`,
 * `requireSameDataOrder` and `requireSameMixture`.
 */
import { createHash, hash } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import { parseDatasetName } from '../../../data/hub/dataset-name.ts';
import { placeOfModel } from '../../../data/hub/model.ts';
import { allNamedData, namedData } from '../../../data/loading/data-access.ts';
import { isRemoteData } from '../../../data/loading/data-files.ts';
import { isHubDataset } from '../../../data/loading/hub-dataset-files.ts';
import { filesOf } from '../../../data/text/corpus-files.ts';
import { heldOutShare, validationSources } from '../../../exchange/protocol/run-file/job.ts';
import { isMixture } from '../../../exchange/protocol/run-file/mixture.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../../util/errors.ts';
import { fileSha256 } from '../../../util/file-hash.ts';
import { weightsChecksum } from '../../config/base-checksum.ts';
import { keyLabel } from '../../config/key-names.ts';
import type { RunSettings } from '../../core/state.ts';
import { weightFilesAt } from '../prepare/external/open-model.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';

type Inputs = NonNullable<RunSettings['inputs']>;

/** Inputs that are recorded as a hash, with what a change means and how to undo it. */
const HASHED = {
  tokenizer: [
    'The tokenizer in the folder of this run has changed since it began.',
    'Restore its tokenizer.json and tokenizer_config.json',
  ],
  template: [
    'The chat template in the folder of this run has changed since it began.',
    'Restore its chat_template.jinja and tokenizer_config.json',
  ],
  sources: [
    'The run file names other URLs, Hub data sets or validation data than this run was started with.',
    'Restore the data section of its run.yaml',
  ],
  weights: [
    'The files of model.weights have changed since this run began.',
    'Restore them, set model.weights in its run.yaml to a copy of the originals',
  ],
  prompts: ['The files of prompts have changed since this run began.', 'Restore them'],
} as const;

const digestOf = (value: unknown): string => hash('sha256', JSON.stringify(value));

/** The inputs that a session records, as JSON values by run-file key or by key of {@link HASHED}. */
export async function inputsOf({ job, model, preparation, tokenizer, dataFolder }: PreparedRun): Promise<Inputs> {
  if (model === null) {
    // The result copies the tensors that are not exchanged, and the first merges are replayed on the initial ones.
    const { weights } = job.model;
    if (weights === undefined) return {};
    return { weights: digestOf(weightFilesAt(placeOfModel(weights, dataFolder)).map(weightsChecksum)) };
  }
  const { heads, keyValueHeads, ropeTheta, normEpsilon, lora } = job.model;
  const inputs = {
    ...(!isMixture(job) && dataInputsOf(job)),
    ...(job.rl && { 'rl.heldOutPrompts': job.rl.heldOutPrompts, prompts: await promptsHash(job, dataFolder) }),
    // These change what the trained weights compute, and need not change their shapes.
    'model.heads': heads,
    'model.keyValueHeads': keyValueHeads,
    'model.ropeTheta': ropeTheta,
    'model.normEpsilon': normEpsilon,
    'model.lora.rank': lora?.rank,
    'model.lora.alpha': lora?.alpha,
    'model.lora.targets': lora?.targets && [lora.targets].flat().toSorted(),
    ...(job.tokenizer.chatTemplate !== undefined && { namesTemplate: true }),
    ...(preparation.kind === 'text' && {
      tokenizer: digestOf([hash('sha256', preparation.tokenizerJson), tokenizer?.endOfText]),
      template: digestOf([tokenizer?.chatTemplate, tokenizer?.toolTemplate]),
    }),
  };
  return Object.fromEntries(Object.entries(inputs).map(([key, value]) => [key, value ?? null]));
}

function dataInputsOf(job: Job): Inputs {
  const { data } = job;
  // Local files may move. A data set's name also says how much of it is read, which grows with the run.
  const identityOf = (named: string): unknown => {
    if (!isHubDataset(named)) return isRemoteData(named) ? named : 'local';
    const { repo, revision, glob, config, split } = parseDatasetName(named);
    return [repo, revision, glob, config, split];
  };
  return {
    sources: digestOf([namedData(job), validationSources(job)].map((each) => [...new Set(each.map(identityOf))])),
    'data.heldOut': heldOutShare(job),
    ...('paths' in data && {
      'data.field': data.field,
      'data.promptField': data.promptField,
      'data.completionField': data.completionField,
      'data.packing': data.packing,
    }),
    ...('table' in data && { 'data.target': data.target }),
  };
}

async function promptsHash(job: Job, folder: string): Promise<string> {
  const named = [...allNamedData(job), ...(job.rl?.heldOut === undefined ? [] : [job.rl.heldOut])];
  const all = createHash('sha256');
  for (const each of named.filter((place) => !isRemoteData(place)))
    for (const file of filesOf(each, folder)) all.update(await fileSha256(file));
  return all.digest('hex');
}

/**
 * @param before undefined in a session of version 0.5.0 or earlier
 * @throws HelioError HELIO-1001 if an input has changed
 */
export function requireSameInputs(before: Inputs | undefined, now: Inputs): void {
  // A stored run file names no template, because the run has a copy.
  if (now.namesTemplate === true)
    throw new HelioError(
      'HELIO-1001',
      'tokenizer.chatTemplate is set, but a run keeps the chat template with which it began.',
      'Remove it from its run.yaml, or start another run. Nothing was changed.',
    );
  // Versions up to 0.6.0 had no such key, so it was not set.
  const earlier: Inputs = { ...before, 'data.promptField': before?.['data.promptField'] ?? null };
  const key = Object.keys(before === undefined ? {} : earlier).find(
    (each) => Object.hasOwn(now, each) && !isDeepStrictEqual(earlier[each], now[each]),
  );
  if (key === undefined) return;
  const shown = (value: unknown): string => (value === null ? 'not set' : String(value));
  const was = earlier[key];
  const [what, remedy] = HASHED[key as keyof typeof HASHED] ?? [
    `${keyLabel(key)} is ${shown(now[key])}, but it was ${shown(was)} when this run was started.`,
    `${was === null ? 'Remove it' : `Set it back to ${shown(was)}`} in its run.yaml`,
  ];
  const effect = /^(data|rl)\.heldOut/.test(key) ? ' The run would validate on data that it has trained on.' : '';
  throw new HelioError('HELIO-1001', what + effect, `${remedy}, or start another run. Nothing was changed.`);
}
