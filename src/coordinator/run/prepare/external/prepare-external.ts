import { existsSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { placeOfModel } from '../../../../data/hub/model.ts';
import { cutIntoFragments, manifestOf } from '../../../../exchange/outer/fragments/fragments.ts';
import { withStatistics } from '../../../../exchange/outer/fragments/statistics.ts';
import { MAX_WELCOME_BYTES } from '../../../../exchange/protocol/messages.ts';
import type { Job } from '../../../../exchange/protocol/run-file/run-file.ts';
import type { Safetensors } from '../../../../ml/tensor/safetensors.ts';
import { openSafetensors } from '../../../../ml/tensor/safetensors-file.ts';
import { LazyArrays } from '../../../../ml/tensor/tensor-source.ts';
import { HelioError } from '../../../../util/errors.ts';
import { readRecord, withFields } from '../../../../util/json-file.ts';
import { parsedFile } from '../../../../util/parsed-files.ts';
import { combinationNotices } from '../../../config/checks/combination-checks.ts';
import { checkEnergyPlan } from '../../../config/checks/energy-plan-checks.ts';
import { checkOuter } from '../../../config/checks/outer-checks.ts';
import { checkTrafficCap } from '../../../config/checks/traffic-checks.ts';
import { weightingNotices } from '../../../report/weighting-text.ts';
import type { PreparedRun } from '../prepare-run.ts';
import { openDescribed } from './described-model.ts';
import type { Origin } from './exchanged-tensors.ts';
import type { MatchedModel } from './match-weights.ts';
import { type OpenedExternal, openExternal, openWeightFiles, type Weights } from './open-model.ts';

/** File in the run folder that holds the model uploaded by the first island. */
const UPLOADED_MODEL = 'initial.safetensors';
export const uploadedModelIn = (folder: string): string => path.join(folder, UPLOADED_MODEL);
/** File that holds the {@link MatchedModel}, if the island described its model. */
export const matchedModelIn = (folder: string): string => path.join(folder, 'initial.json');

export interface ExternalRun extends PreparedRun {
  /** Tensors that are not exchanged and are copied to the result unchanged. */
  readonly kept: OpenedExternal['kept'];
  /** Undefined until an island has described the model; islands of earlier versions never do. */
  readonly described: MatchedModel | undefined;
}

/** Validates an external run's settings before its model is available. @throws HelioError HELIO-1001 */
export function checkExternal(job: Job): void {
  checkOuter(job);
  checkEnergyPlan(job);
}

export interface InitialModel {
  /** A safetensors file, or a folder in Hugging Face layout. */
  readonly place: string;
  readonly origin: Origin;
}

/**
 * The initial weights: `model.weights`, or the first island's upload.
 * @param folder base of relative paths; for a resumed run, its own folder
 * @returns undefined until the model is uploaded
 */
export function initialModelOf({ model }: Job, folder: string): InitialModel | undefined {
  if (model.weights !== undefined) return { place: placeOfModel(model.weights, folder), origin: 'state' };
  const place = uploadedModelIn(folder);
  return existsSync(place) ? { place, origin: 'parameters' } : undefined;
}

/** Bytes reserved in the welcome message for everything but the manifest, mainly the run file. */
const WELCOME_RESERVE_BYTES = 256 * 1024;

/**
 * Prepares a run for an external (PyTorch) model. Only its tensors are needed: each island loads and preprocesses its
 * own data.
 * @throws HelioError HELIO-1001 if there are more fragments than tensors, HELIO-3001 if the model cannot be read or
 * trained
 */
export function prepareExternal(job: Job, folder: string, { place, origin }: InitialModel): ExternalRun {
  checkExternal(job);
  const opened = openExternal(place, origin);
  return closingOnError([opened], () => prepareOpened(job, folder, opened, place, undefined));
}

/** Like {@link prepareExternal}, for a model that an island has described. Closes both models if it throws. */
export function prepareDescribed(
  job: Job,
  folder: string,
  model: MatchedModel,
  uploaded: Safetensors,
  weights: Weights | undefined,
): ExternalRun {
  return closingOnError([uploaded, weights], () =>
    prepareOpened(job, folder, openDescribed(model, uploaded, weights), 'The model', model),
  );
}

function closingOnError<T>(files: readonly ({ close(): void } | undefined)[], work: () => T): T {
  try {
    return work();
  } catch (error) {
    for (const file of files) file?.close();
    throw error;
  }
}

/**
 * Prepares a resumed run if an island has described its model.
 * @param dataFolder base of relative paths
 * @throws HelioError as {@link prepareExternal}
 */
export function reopenDescribed(job: Job, folder: string, dataFolder: string = folder): ExternalRun | undefined {
  const [given, matched] = [uploadedModelIn(folder), matchedModelIn(folder)];
  if (!existsSync(given) || !existsSync(matched)) return undefined;
  checkExternal(job);
  const schema = withFields<MatchedModel>(z.object({ saved: z.array(z.object({})) }));
  const model = parsedFile(matched, () => readRecord(matched, schema)!);
  const { weights } = job.model;
  const opened = weights === undefined ? undefined : openWeightFiles(placeOfModel(weights, dataFolder));
  const uploaded = closingOnError([opened], () => openSafetensors(given));
  return prepareDescribed(job, dataFolder, model, uploaded, opened);
}

/** Prepares a run from its initial weights or, if it resumes, from an island's description of them. */
export const openExternalRun = (job: Job, folder: string, initial: InitialModel, isResumed: boolean): ExternalRun =>
  (isResumed ? reopenDescribed(job, folder) : undefined) ?? prepareExternal(job, folder, initial);

function prepareOpened(
  job: Job,
  folder: string,
  { tensors, statistics = [], sources, kept, notices, beside, close }: OpenedExternal,
  place: string,
  described: MatchedModel | undefined,
): ExternalRun {
  const cut = cutIntoFragments(tensors, job.outer.fragments, job.outer.fragmentation);
  const fragments = withStatistics(cut, statistics);
  checkTrafficCap(job, fragments);
  const welcomeBytes = JSON.stringify(manifestOf(fragments)).length + WELCOME_RESERVE_BYTES;
  if (welcomeBytes > MAX_WELCOME_BYTES)
    throw new HelioError(
      'HELIO-1002',
      `${place} has ${tensors.length} tensors, whose names and shapes take ${welcomeBytes} bytes. The limit is ${MAX_WELCOME_BYTES}.`,
      'Stack similar tensors, such as the weights of experts.',
    );
  const elements = tensors.reduce((sum, tensor) => sum + tensor.elements, 0);
  const preparation = { kind: 'external', ...(described && { fingerprint: described.fingerprint }) } as const;
  return {
    job,
    kept,
    described,
    dataFolder: folder,
    model: null,
    preparation,
    tokenizer: undefined,
    base: new LazyArrays(sources),
    close,
    beside,
    fragments,
    parameterCount: elements,
    trainedCount: elements,
    trainingTokens: 0,
    heldOutTokens: 0,
    notices: [...notices, ...weightingNotices(job), ...combinationNotices(job)],
  };
}
