import { rmSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import path from 'node:path';
import { placeOfModel } from '../../../data/hub/model.ts';
import { readInvitation, revokedInvitation } from '../../../exchange/protocol/invitation.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { Refused } from '../../../host/listener/refused.ts';
import { openSafetensors } from '../../../ml/tensor/safetensors-file.ts';
import { HelioError } from '../../../util/errors.ts';
import { writeFileAtomic } from '../../../util/files.ts';
import { renamePath } from '../../../util/platform/files.ts';
import { voidedByRestore } from '../../run-folder/invitations-file.ts';
import { descriptionIn } from '../prepare/external/described-model.ts';
import { type MatchedModel, matchWeights } from '../prepare/external/match-weights.ts';
import { openWeightFiles, type Weights } from '../prepare/external/open-model.ts';
import { matchedModelIn, prepareDescribed, uploadedModelIn } from '../prepare/external/prepare-external.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';
import { declaredUploadOf, receiveModel } from './receive-model.ts';

/** `POST /v1/runs/RUN/model`: the first island describes its model, and uploads the tensors that the host lacks (docs/reference/protocol-extensions.md). */

export type DescriptionAnswer =
  /**
   * The run accepts a description. `weights`: whether model.weights is set. `config`: their config.json. `secure`:
   * whether the run masks updates, which a site must know before it uploads weights without masks.
   */
  | { readonly state: 'open'; readonly weights: boolean; readonly config: string | undefined; readonly secure: boolean }
  /** The island must send its model description again, together with these missing tensors. */
  | { readonly state: 'incomplete'; readonly missing: readonly string[] }
  | { readonly state: 'taken' }
  /** The run already has its model. */
  | { readonly state: 'settled' };

export type ModelMatcher = typeof matchModel;

/**
 * Parses the description in an upload, and compares it with `model.weights`.
 * @throws HelioError if it is invalid, or describes another model
 */
export async function matchModel(upload: string, place: string | undefined): Promise<MatchedModel> {
  const uploaded = openSafetensors(upload);
  let weights: Weights | undefined;
  try {
    weights = place === undefined ? undefined : openWeightFiles(place);
    return await matchWeights(descriptionIn(uploaded), weights);
  } finally {
    uploaded.close();
    weights?.close();
  }
}

/** A run that may accept a description. */
export interface Describable {
  readonly job: Job;
  readonly folder: string;
  /** The folder against which the run file's relative paths are resolved. */
  readonly dataFolder: string;
  /** The config.json of `model.weights`. */
  readonly config: Uint8Array | undefined;
  isOpen(): boolean;
  /** Runs {@link matchModel} in another process. */
  readonly match?: ModelMatcher | undefined;
  /** Called before a body is read, to extend the request timeout. */
  expectBody(): void;
  /** Called once the description is stored, to start the run with it. */
  begin(prepared: PreparedRun): void;
}

/** Temporary file for an upload until it is accepted. */
export const partIn = (folder: string): string => path.join(folder, 'initial.part.safetensors');

/**
 * Handles a model description. An empty body only asks whether the run accepts one.
 * @throws Refused if the description is rejected; the run is unchanged
 */
export async function takeDescription(request: IncomingMessage, run: Describable): Promise<DescriptionAnswer> {
  const { job, folder, dataFolder } = run;
  if (!run.isOpen()) return { state: 'settled' };
  if (request.headers['content-length'] === '0')
    return {
      state: 'open',
      weights: job.model.weights !== undefined,
      config: run.config && Buffer.from(run.config).toString(),
      secure: job.outer.secureAggregation !== undefined,
    };
  const part = partIn(folder);
  const opened: { close(): void }[] = [];
  try {
    const announced = await declaredUploadOf(request, folder);
    run.expectBody();
    await receiveModel(request, announced, part);
    const place = job.model.weights === undefined ? undefined : placeOfModel(job.model.weights, dataFolder);
    const model = await (run.match ?? matchModel)(part, place);
    const uploaded = openSafetensors(part);
    opened.push(uploaded);
    const weights = place === undefined ? undefined : openWeightFiles(place);
    if (weights !== undefined) opened.push(weights);
    const missing = model.saved.filter(({ name, source }) => source === undefined && !uploaded.tensors.has(name));
    if (missing.length > 0) return { state: 'incomplete', missing: missing.map(({ name }) => name) };
    // An island of an earlier version may have joined during the upload, after which the model cannot change.
    if (!run.isOpen()) return { state: 'settled' };
    const prepared = prepareDescribed(job, dataFolder, model, uploaded, weights);
    // The rename commits both files.
    writeFileAtomic(matchedModelIn(folder), JSON.stringify(model));
    renamePath(part, uploadedModelIn(folder));
    // The prepared run now owns the open files.
    opened.length = 0;
    run.begin(prepared);
    return { state: 'taken' };
  } catch (error) {
    if (!(error instanceof HelioError) || error instanceof Refused) throw error;
    throw new Refused(422, error.code, error.what.replaceAll(part, 'The model'), error.remedy);
  } finally {
    for (const file of opened) file.close();
    rmSync(part, { force: true });
  }
}

/** Verifies the request's invitation without counting a use. @throws Refused with 401 */
export async function requireInvited(
  { headers }: IncomingMessage,
  hostKey: string,
  run: string,
  folder?: string,
): Promise<void> {
  const invitation = /^Bearer ([\w.-]+)$/.exec(headers.authorization ?? '')?.[1] ?? '';
  try {
    const { id } = await readInvitation(invitation, hostKey, run, Date.now() / 1000);
    if (folder !== undefined && voidedByRestore(folder)(id)) throw revokedInvitation();
  } catch (error) {
    if (!(error instanceof HelioError)) throw error;
    throw new Refused(401, error.code, error.what, error.remedy);
  }
}
