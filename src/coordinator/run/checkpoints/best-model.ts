import type { ParameterArrays } from '../../../ml/tensor/parameters.ts';
import type { FloatFolder } from '../../../util/float-files.ts';
import { deleteBlobs } from '../../aggregation/transient-blobs.ts';
import { endsWorse, isDiscarded, type TrainingProgress } from '../../core/faults/index.ts';
import type { ValidatedModel } from '../../core/faults/state.ts';
import type { RunSettings, RunState } from '../../core/state.ts';
import type { BlobStore } from '../../store/blobs.ts';
import type { Pins, RunStore, Snapshot } from '../../store/run-store.ts';
import type { Measured } from '../evaluation/host-validation.ts';
import { initialParameters } from '../prepare/parameters.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';
import { folderForCopy } from './model-state.ts';
import { type Checkpointed, readModel, readModelToDisk, saveParameters } from './run-checkpoint.ts';

/** The weights that a run ends with. */
export interface KeptModel {
  readonly parameters: ParameterArrays;
  /** Set if they are those of an earlier validation, because the run diverged, ends worse or keeps its best model. */
  readonly validated?: Omit<ValidatedModel, 'merges'> | undefined;
  /** The host's own result for them, if it has measured them to choose the result. */
  readonly measured?: Pick<Measured, 'loss' | 'accuracy' | 'sourceLosses'> | undefined;
  /** A saved model in which the host has measured a somewhat lower loss. */
  readonly lower?: Pick<ValidatedModel, 'runStep' | 'loss'>;
}

/** A run at its end. */
export interface EndedRun {
  readonly settings: RunSettings;
  readonly state: RunState;
}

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
 * Keeps the weights of the baseline and its fallback in the run's stores, so that they survive a restart or failover.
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

  /**
   * Keeps the candidate if it is the baseline `model`, and the former baseline if it is `fallback`.
   * @param fallback null if the run needs none. Without this argument, the candidate must also have the lower loss.
   */
  async rankCandidate(model: ValidatedModel, fallback?: ValidatedModel | null): Promise<void> {
    const [candidate, former] = [await this.#store.pinned('candidate'), await this.#store.pinned('best')];
    if (candidate === undefined) return;
    const isBetter = fallback !== undefined || former === undefined || model.loss < former.model.loss;
    if (candidate.model.merges === model.merges && isBetter) {
      if (!fallback || fallback.merges === former?.model.merges)
        await this.#delete(await this.#store.pin('confirmed', fallback ? former : undefined));
      await this.#delete(await this.#store.pin('best', { ...candidate, model: { ...candidate.model, ...model } }));
      await this.#delete(await this.#store.pin('earlier', undefined));
    }
    await this.#delete(await this.#store.pin('candidate', undefined));
  }

  /** See {@link readBestModel}. */
  read(prepared: PreparedRun, state: RunState): Promise<KeptModel> {
    return readBestModel(this.#store, this.#blobs, prepared, state, folderForCopy(this.#aggregation));
  }

  /** The saved models that no rollback has discarded, the latest first. */
  saved({ state }: EndedRun): Promise<readonly Pins['best'][]> {
    return savedModels(this.#store, state);
  }

  async weightsOf(prepared: PreparedRun, { model, blobs }: Pins['best']): Promise<KeptModel> {
    return {
      parameters: await readWeights(this.#blobs, blobs, prepared, folderForCopy(this.#aggregation)),
      validated: model,
    };
  }

  /** The weights that replace the run's last ones as its result according to the evaluators, if any. */
  async result(prepared: PreparedRun, run: EndedRun): Promise<KeptModel | undefined> {
    const { state } = run;
    if (state.divergence?.diverged !== undefined) return this.read(prepared, state);
    const best = await savedBaseline(this.#store, state);
    if (best === undefined || !(prepared.job.checkpoints.keepBest ?? endsWorse(run))) return undefined;
    // Other islands may have measured the last model, on a differently quantized base.
    const { best: baseline, excess } = state.divergence ?? {};
    const isCompared = excess?.merges === state.lastLossMerges && baseline?.merges === best.model.merges;
    const lastLoss = isCompared && state.lastLoss !== null ? best.model.loss + excess.loss : state.lastLoss;
    const beatsLast = beatsLastModel(best.model.loss, { ...state, lastLoss }, 'paths' in prepared.job.data);
    return beatsLast ? this.weightsOf(prepared, best) : undefined;
  }

  async #delete(unreferenced: readonly string[]): Promise<void> {
    await deleteBlobs(this.#blobs, unreferenced);
  }
}

async function savedModels(store: Pick<RunStore, 'pinned'>, state: RunState): Promise<readonly Pins['best'][]> {
  const pins = [await store.pinned('best'), await store.pinned('confirmed')];
  return pins.flatMap((pin) => (pin === undefined || isDiscarded(state, pin.model.merges) ? [] : pin));
}

/** The saved weights of the baseline; undefined if the baseline is the initial model. */
export async function savedBaseline(
  store: Pick<RunStore, 'pinned'>,
  state: RunState,
): Promise<Pins['best'] | undefined> {
  // Up to version 0.6.0, the best model of a large run could be later than the best saved one.
  const { merges = Number.POSITIVE_INFINITY } = state.divergence?.best ?? {};
  return (await savedModels(store, state)).find(({ model }) => model.merges <= merges);
}

/** The saved baseline, or without `blobs` the initial model. */
export async function findBestModel(
  store: Pick<RunStore, 'pinned'>,
  state: RunState,
): Promise<Pick<KeptModel, 'validated'> & { readonly blobs?: Snapshot['blobs'] }> {
  const best = await savedBaseline(store, state);
  return best === undefined ? { validated: initialResultOf(state) } : { blobs: best.blobs, validated: best.model };
}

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
