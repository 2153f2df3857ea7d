import { deleteBlobs } from '../../coordinator/aggregation/transient-blobs.ts';
import { isRefuted } from '../../coordinator/core/faults/confirmation.ts';
import { isBetter, staysAsFallback } from '../../coordinator/core/faults/divergence.ts';
import type { ValidatedModel } from '../../coordinator/core/faults/divergence-state.ts';
import { endsDamaged } from '../../coordinator/core/faults/final-model.ts';
import { isDiscarded, type TrainingProgress } from '../../coordinator/core/faults/rollback.ts';
import { lossBeside, outdates } from '../../coordinator/core/faults/site-losses.ts';
import type { RunState } from '../../coordinator/core/state.ts';
import type { BlobStore } from '../../coordinator/store/blobs.ts';
import type { Pins, RunStore, Snapshot } from '../../coordinator/store/run-store.ts';
import type { ParameterArrays } from '../../ml/tensor/parameters.ts';
import type { FloatFolder } from '../../util/float-files.ts';
import type { Measured } from '../evaluation/host-validation.ts';
import { initialParameters } from '../prepare/parameters.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';
import { folderForCopy } from './model-state.ts';
import { type Checkpointed, readModel, readModelToDisk, saveParameters } from './run-checkpoint.ts';

/** The weights that a run ends with. */
export interface KeptModel {
  readonly parameters: ParameterArrays;
  /** Set if they are those of an earlier validation, because the run diverged, ends damaged or keeps its best model. */
  readonly validated?:
    | Pick<ValidatedModel, 'runStep' | 'loss' | 'accuracy' | 'sourceLosses' | 'witness' | 'siteLosses'>
    | undefined;
  /** The host's own result for them, if it had to confirm an island's. */
  readonly measured?: Pick<Measured, 'loss' | 'accuracy' | 'sourceLosses'>;
}

export type ConfirmModel = (kept: KeptModel & { readonly validated: ValidatedModel }) => Promise<KeptModel | undefined>;

/** A likelihood ratio of about 150, which is very strong evidence (Kass and Raftery, Bayes Factors, 1995). */
const MIN_EVIDENCE_NATS = 5;

/**
 * Whether an earlier model's validation loss makes it the result. On text, its summed loss must be clearly lower,
 * because a few short answers can favor an undertrained model that is far worse on other records.
 */
export function beatsLastModel(
  loss: number,
  { lastLoss, partTokens }: Pick<RunState, 'lastLoss' | 'partTokens'>,
  isText: boolean,
): boolean {
  const tokens = partTokens.reduce((sum, count) => sum + count, 0);
  const margin = isText && tokens > 0 ? MIN_EVIDENCE_NATS / tokens : 0;
  return lastLoss === null || !(lastLoss <= loss + margin);
}

/**
 * Keeps the weights with the lowest validation loss in the run's stores, so that they survive a restart or failover.
 * Optimizer state is not saved. Blobs are named by content, so a checkpoint of the same merge shares them.
 */
export class BestModel {
  readonly #store: Pick<RunStore, 'pin' | 'pinned'>;
  readonly #blobs: BlobStore;
  readonly #aggregation: Checkpointed;

  constructor(store: Pick<RunStore, 'pin' | 'pinned'>, blobs: BlobStore, aggregation: Checkpointed) {
    this.#store = store;
    this.#blobs = blobs;
    this.#aggregation = aggregation;
  }

  /** Saves the current weights, in place of the previous candidate. */
  async saveCandidate(merges: number, progress?: TrainingProgress): Promise<void> {
    const blobs = await saveParameters(this.#blobs, this.#aggregation);
    await this.#delete(await this.#store.pin('candidate', { model: { merges, ...(progress && { progress }) }, blobs }));
  }

  /** Makes the candidate the best model if its loss is lower, and discards it otherwise. */
  async rankCandidate(model: ValidatedModel): Promise<void> {
    const candidate = await this.#store.pinned('candidate');
    if (candidate?.model.merges !== model.merges) return;
    const best = await firstPinned(this.#store, (each) => !isRefuted(each, model.refuted));
    if (best === undefined || isBetter(model, best.model)) {
      if (best !== undefined && staysAsFallback(best.model, model))
        await this.#delete(await this.#store.pin('confirmed', best));
      if (best !== undefined && model.isIndexed) await this.#keepEarlier(best, model);
      await this.#delete(await this.#store.pin('best', { ...candidate, model: { ...candidate.model, ...model } }));
      if (best?.model.witness !== undefined && model.witness === undefined)
        await this.#delete(await this.#store.pin('confirmed', undefined));
    }
    await this.#delete(await this.#store.pin('candidate', undefined));
  }

  /** See {@link readBestModel}. */
  read(prepared: PreparedRun, state: RunState): Promise<KeptModel> {
    return readBestModel(this.#store, this.#blobs, prepared, state, folderForCopy(this.#aggregation));
  }

  /**
   * The weights that replace the run's last ones as its result, if any. With `checkpoints.keepBest`, only trained
   * models compete: the user already has the initial one.
   *
   * @param confirm returns the model if its loss can be relied on. Otherwise the best one from before it is tried.
   */
  async result(
    prepared: PreparedRun,
    state: RunState,
    confirm: ConfirmModel = async (kept) => kept,
  ): Promise<KeptModel | undefined> {
    const { diverged, first } = state.divergence ?? {};
    if (diverged === undefined && !(prepared.job.checkpoints.keepBest ?? endsDamaged(state))) return undefined;
    for (const pin of ['best', 'confirmed'] as const) {
      const saved = await this.#store.pinned(pin);
      if (saved === undefined || !isSound(state, saved.model)) continue;
      const isText = 'paths' in prepared.job.data;
      const beatsLast = beatsLastModel(lossBeside(state, saved.model, 'last'), state, isText);
      if (!(diverged === undefined ? beatsLast : beatsInitialModel(saved.model, state))) break;
      const parameters = await readWeights(this.#blobs, saved.blobs, prepared, folderForCopy(this.#aggregation));
      const kept = await confirm({ parameters, validated: saved.model });
      if (kept !== undefined) return kept;
    }
    if (diverged === undefined) return undefined;
    const initial = initialResultOf(state);
    const witness = first?.runStep === 0 ? first.witness : undefined;
    return {
      parameters: initialParameters(prepared),
      validated: initial && { ...initial, ...(witness && { witness }) },
    };
  }

  async #keepEarlier(best: Pins['best'], next: ValidatedModel): Promise<void> {
    const pinned = await this.#store.pinned('earlier');
    const kept = [pinned, best].find((each) => each !== undefined && !outdates(next, each.model));
    if (kept !== pinned) await this.#delete(await this.#store.pin('earlier', kept));
  }

  async #delete(unreferenced: readonly string[]): Promise<void> {
    await deleteBlobs(this.#blobs, unreferenced);
  }
}

async function firstPinned(
  store: Pick<RunStore, 'pinned'>,
  counts: (model: ValidatedModel) => boolean,
): Promise<Pins['best'] | undefined> {
  const best = await store.pinned('best');
  if (best === undefined || counts(best.model)) return best;
  const confirmed = await store.pinned('confirmed');
  return confirmed !== undefined && counts(confirmed.model) ? confirmed : undefined;
}

export const isSound = (state: RunState, model: ValidatedModel): boolean =>
  !isRefuted(model, state.divergence?.refuted) && !isDiscarded(state, model.merges);

/** The best saved model whose validation other islands have not refuted. */
export const soundBest = (store: Pick<RunStore, 'pinned'>, state: RunState): Promise<Pins['best'] | undefined> =>
  firstPinned(store, (model) => isSound(state, model));

/** The best saved model, or without `blobs` the initial one, if none is better. */
export async function findBestModel(
  store: Pick<RunStore, 'pinned'>,
  state: RunState,
): Promise<Pick<KeptModel, 'validated'> & { readonly blobs?: Snapshot['blobs'] }> {
  const best = await soundBest(store, state);
  if (best !== undefined && beatsInitialModel(best.model, state)) return { blobs: best.blobs, validated: best.model };
  return { validated: initialResultOf(state) };
}

export const beatsInitialModel = (model: ValidatedModel, state: RunState): boolean =>
  state.firstLoss === null || lossBeside(state, model, 'first') < state.firstLoss;

const initialResultOf = ({ firstLoss, firstAccuracy }: RunState): KeptModel['validated'] =>
  firstLoss === null ? undefined : { runStep: 0, loss: firstLoss, accuracy: firstAccuracy };

/**
 * The weights of {@link findBestModel}.
 *
 * @param folder keep them in a file there, and not in memory
 * @throws HelioError HELIO-3001 for a damaged blob
 */
export async function readBestModel(
  store: Pick<RunStore, 'pinned'>,
  blobs: BlobStore,
  prepared: PreparedRun,
  state: RunState,
  folder?: FloatFolder,
): Promise<KeptModel> {
  const { blobs: named, validated } = await findBestModel(store, state);
  const parameters =
    named === undefined ? initialParameters(prepared) : await readWeights(blobs, named, prepared, folder);
  return { parameters, validated };
}

const readWeights = (
  blobs: BlobStore,
  named: Snapshot['blobs'],
  { fragments }: PreparedRun,
  folder: FloatFolder | undefined,
): Promise<ParameterArrays> =>
  folder === undefined ? readModel(blobs, named, fragments) : readModelToDisk(blobs, named, fragments, folder);
