import type { Batch } from '../../data/batches.ts';
import { unpack } from '../../exchange/outer/fragments/fragments.ts';
import type { DataOffer } from '../../exchange/protocol/delivery.ts';
import { areSameBatches, type Ranges, sliceRanges } from '../../exchange/protocol/ranges.ts';
import { sendsMetrics } from '../../exchange/protocol/run-file/job.ts';
import type { SiteMetrics } from '../../exchange/protocol/site-metrics.ts';
import { outputsOfBatches, predictBatches } from '../../ml/inference/predict-batches.ts';
import { learningRateAt } from '../../ml/layout/layout.ts';
import { reportOf } from '../../ml/metrics/totals.ts';
import { isClassifier, isLanguage } from '../../ml/models/model.ts';
import type { ParameterArrays } from '../../ml/tensor/parameters.ts';
import { joinArrays } from '../../ml/tensor/tensor-source.ts';
import type { Evaluation, StepResult, TrainerState } from '../../ml/training/trainer.ts';
import { writeKeeping } from '../../ml/training/training-engine.ts';
import { HelioError } from '../../util/errors.ts';
import { type Floats, hold, isStored, loadFloats, release } from '../../util/floats.ts';
import type { RangePosition } from '../core/assigned-work.ts';
import type { FragmentClock } from '../core/fragment-clock.ts';
import type { ExchangeState } from '../core/fragment-exchange.ts';
import type { Assignment, IslandTrainer, KeptProgress, StagedProgress } from '../core/trainer-interface.ts';
import type { LoadedData } from '../data/delivered-data.ts';
import { adoptOptimizerState } from '../features/hand-over/adopt-state.ts';
import { mayHandOver, packHandedState } from '../features/hand-over/handed-state.ts';
import { type ControlVariates, variatesFactory } from '../features/scaffold/control-variates.ts';
import { RetainedSteps } from '../features/verification/retained-steps.ts';
import { tensorsOf } from './assigned-parameters.ts';
import { openIntactCheckpoint, saveIslandCheckpoint } from './checkpoint.ts';
import { type PreparedWork, prepareWork, type TrainerPlatform } from './prepare-work.ts';
import { Staging } from './staging.ts';

export { type EngineRequest, type StartEngine, seedOf, type TrainerPlatform } from './prepare-work.ts';

/** State of one simulated island while another uses the trainer. `variates` is absent before its first turn. */
export interface SimulatedIslandState {
  readonly trainer: TrainerState;
  readonly variates?: ControlVariates | undefined;
}

/** Result of a step that trains nothing because the privacy budget is spent. `skipped` is for non-finite gradients. */
const SKIPPED_STEP: StepResult = { loss: 0, gradNorm: 0, tokens: 0, skipped: false };

/** How long a step waits for data before yielding to incoming messages. */
const DATA_WAIT_MS = 1_000;

/** Trains in the current thread: runs the engine, loads batches and saves checkpoints. */
export class LocalTrainer implements IslandTrainer {
  readonly #platform: TrainerPlatform;
  #next: { readonly first: number; readonly batches: Promise<readonly Batch[] | null> } | undefined;
  #work: PreparedWork | undefined;
  /** Per fragment, the latest global parameters, which the engine reads for each evaluation. */
  readonly #globals: Floats[] = [];
  readonly #retained = new RetainedSteps(() => this.#work?.trainer.buffers);
  /** Set for SCAFFOLD, which also uses a single fragment. */
  #variates: ControlVariates | undefined;
  #newVariates: (() => ControlVariates) | undefined;
  #staging: Staging | undefined;
  /** A step that has begun, and whose result the next call of `step` returns. */
  #queued: Promise<StepResult> | undefined;
  /** The position in the schedule after the steps that have begun. */
  #place = 0;
  #prefetched: Ranges = [];
  #saving: Promise<void> = Promise.resolve();

  constructor(platform: TrainerPlatform) {
    this.#platform = platform;
  }

  async prepare(assignment: Assignment, fragments: readonly Floats[]): Promise<void> {
    for (const [fragment, global] of fragments.entries()) hold(this.#globals, fragment, global);
    this.#work = await prepareWork(assignment, fragments, this.#platform);
    this.#newVariates = variatesFactory(assignment.job, fragments[0]!);
    this.#variates = this.#newVariates?.();
  }

  async countExamples(): Promise<number | undefined> {
    const { data } = this.#ready();
    return data.examples?.count ?? data.sequences;
  }

  async step(dataLead = 0, mayQueueNext = false, assigned?: RangePosition): ReturnType<IslandTrainer['step']> {
    const { trainer, examples, assignment } = this.#ready();
    let running = this.#queued;
    this.#queued = undefined;
    if (running === undefined) {
      if (assigned !== undefined) this.#prefetch(assigned);
      const batches = await within(DATA_WAIT_MS, this.#batchesOf(trainer.steps, dataLead));
      if (batches === undefined) return null;
      this.#next = undefined;
      if (batches === null) {
        trainer.moveTo(trainer.steps + 1);
        return { ...SKIPPED_STEP, epsilon: examples!.epsilon };
      }
      this.#place = trainer.steps + 1;
      trainer.setScheduleLead?.(scheduleLeadOf(assigned, 1), assigned?.rateFactor);
      running = trainer.step(...batches);
    }
    const place = this.#place - 1;
    if (mayQueueNext && trainer.queuesSteps === true) await this.#queueAfter(running, dataLead, assigned);
    const { record, ...measured } = await running.catch(async (error: unknown) => {
      // Whatever stopped this step also stops the next.
      await this.#queued?.catch(() => {});
      this.#queued = undefined;
      throw error;
    });
    const scheduledRate = learningRateAt(assignment.job, place + 1 + scheduleLeadOf(assigned, 1));
    const result = {
      ...measured,
      learningRate: scheduledRate * (assigned?.rateFactor ?? 1),
      ...(record !== undefined && { retained: await this.#retained.retain(record, place) }),
    };
    if (this.#queued !== undefined) return { ...result, isNextQueued: true };
    return examples === undefined ? result : { ...result, epsilon: examples.epsilon };
  }

  #prefetch({ ranges, steps }: RangePosition): void {
    if (steps > 0 && areSameBatches(ranges, this.#prefetched)) return;
    this.#prefetched = ranges;
    this.#ready().data.expect?.(sliceRanges(ranges, steps));
  }

  /** Starts the next step, if its data arrive before the running step ends. */
  async #queueAfter(running: Promise<StepResult>, dataLead: number, assigned?: RangePosition): Promise<void> {
    // A failure to load them surfaces in the next call.
    const loading = this.#batchesOf(this.#place, dataLead).catch(() => null);
    const batches = await Promise.race([loading, running.then(() => null)]);
    if (batches === null) return;
    this.#next = undefined;
    this.#place++;
    this.#ready().trainer.setScheduleLead?.(scheduleLeadOf(assigned, 2), assigned?.rateFactor);
    this.#queued = this.#ready().trainer.step(...batches);
    this.#queued.catch(() => {});
  }

  /** The batches of a step; null once the privacy budget is spent. */
  #batchesOf(step: number, dataLead: number): Promise<readonly Batch[] | null> {
    const { data, assignment, examples } = this.#ready();
    const { microBatches } = assignment.job.inner;
    const first = Math.max(0, step + dataLead) * microBatches;
    // Discard batches that were requested for a different step.
    if (this.#next?.first !== first)
      this.#next = {
        first,
        batches:
          examples?.draw(step) ?? Promise.all(Array.from({ length: microBatches }, (_, i) => data.batches(first + i))),
      };
    return this.#next.batches;
  }

  async canStage(): Promise<boolean> {
    const { trainer, assignment } = this.#ready();
    // SCAFFOLD and secure aggregation compute on the parameters here. Arrays on disk mean that RAM is short.
    const needsParameters = (this.#variates ?? assignment.job.outer.secureAggregation) !== undefined;
    if (trainer.buffers === undefined || needsParameters || this.#globals.some(isStored)) return false;
    this.#staging ??= new Staging(trainer.buffers, assignment.fragments);
    return true;
  }

  capture(fragment: number): Promise<void> {
    return this.#staging!.capture(fragment);
  }

  readCaptured(fragment: number, begin: number, end: number): Promise<Float32Array<ArrayBuffer>> {
    return this.#staging!.readCaptured(fragment, begin, end);
  }

  stage(fragment: number, id: number, begin: number, piece: Float32Array<ArrayBuffer>): Promise<void> {
    return this.#staging!.stage(fragment, id, begin, piece);
  }

  async takeStaged(fragment: number, id: number, kept: StagedProgress, place: number): Promise<void> {
    const [{ trainer }, staging] = [this.#ready(), this.#staging!];
    const progress = kept.kind === 'share' ? kept : { ...kept, from: staging.captured(fragment) };
    await writeKeeping(trainer, staging.staged(fragment, id), progress);
    trainer.moveTo(place);
    // The staged copy takes the place of the one in this thread.
    hold(this.#globals, fragment, new Float32Array(0));
    await staging.freeBefore(fragment, id);
  }

  async snapshot(fragment: number): Promise<Float32Array> {
    const { trainer, assignment } = this.#ready();
    const { elements, tensors } = assignment.fragments[fragment]!;
    await this.#commit();
    const own = new Float32Array(elements);
    await trainer.read(
      tensors.map((t) => t.name),
      own,
    );
    return this.#variates?.handIn(own, trainer.steps) ?? own;
  }

  async snapshotInto(fragment: number, target: Floats): Promise<void> {
    if (this.#variates !== undefined) return target.set(await this.snapshot(fragment), 0);
    const { trainer, assignment } = this.#ready();
    const names = assignment.fragments[fragment]!.tensors.map(({ name }) => name);
    await this.#commit();
    await trainer.copyTo(names, target);
  }

  /** With DP-SGD, records the steps taken before anything computed from them leaves the trainer. */
  async #commit(): Promise<void> {
    await this.#ready().examples?.commit();
  }

  async take(fragment: number, parameters: Floats, kept: KeptProgress, place: number): Promise<void> {
    const { trainer, assignment } = this.#ready();
    const layout = assignment.fragments[fragment]!;
    await writeKeeping(
      trainer,
      tensorsOf(layout, parameters),
      kept.kind === 'share' ? kept : { ...kept, from: tensorsOf(layout, kept.from) },
    );
    hold(this.#globals, fragment, parameters);
    trainer.moveTo(place);
    // Parameters loaded only for evaluation do not start a new round.
    if (kept.kind === 'share' && kept.share === 1) return;
    this.#variates?.goOn(loadFloats(parameters), place);
    await this.#correct();
  }

  /** SCAFFOLD: sets the gradient correction used until the next merge. */
  async #correct(): Promise<void> {
    const { trainer, assignment } = this.#ready();
    const correction = this.#variates?.correction;
    if (correction != null) await trainer.correct(unpack(assignment.fragments[0]!, correction));
  }

  stepInputs(handle: number): Promise<Float32Array<ArrayBuffer>> {
    return this.#retained.inputsOf(handle);
  }

  freeSteps(handles: readonly number[]): Promise<void> {
    return this.#retained.free(handles);
  }

  async optimizerState(): Promise<Uint8Array<ArrayBuffer> | null> {
    const { trainer, assignment } = this.#ready();
    return mayHandOver(assignment.job) ? packHandedState(await trainer.save(), assignment.job.stop.steps) : null;
  }

  adoptOptimizer(state: Uint8Array, ifNewer: boolean): Promise<boolean> {
    const { trainer, assignment } = this.#ready();
    return adoptOptimizerState(trainer, assignment.job.inner, state, ifNewer);
  }

  /**
   * Switches to another island's state. Simulated islands take turns on one trainer.
   * @param seed the island's data-order seed, from {@link seedOf}
   * @param state as returned by {@link leave}
   */
  async become(seed: number, data: LoadedData, { trainer, variates }: SimulatedIslandState): Promise<void> {
    const work = this.#ready();
    this.#work = { ...work, data };
    this.#next = undefined;
    work.trainer.reseed(seed);
    await work.trainer.load(trainer);
    if (this.#newVariates === undefined) return;
    this.#variates = variates ?? this.#newVariates();
    const layout = work.assignment.fragments[0]!;
    await work.trainer.correct(unpack(layout, this.#variates.correction ?? new Float32Array(layout.elements)));
  }

  /** Copies out the current island's state. Call {@link become} before training again. */
  async leave(): Promise<SimulatedIslandState> {
    const state = await this.#ready().trainer.save();
    const copy = (arrays: ParameterArrays): ParameterArrays =>
      new Map([...arrays].map(([name, data]) => [name, data.slice()]));
    const trainer = { ...state, parameters: copy(state.parameters), moments: copy(state.moments) };
    return { trainer, variates: this.#variates };
  }

  async evaluate(part: number, of: number): Promise<Evaluation> {
    const { trainer, data } = this.#ready();
    const mine = async function* (): AsyncGenerator<Batch> {
      for (let i = part; i < data.heldOut.length; i += of) yield (await data.heldOut.at(i))!;
    };
    return trainer.evaluate(mine());
  }

  async siteMetrics(): Promise<SiteMetrics | null> {
    const { trainer, data, model, assignment } = this.#ready();
    // The site decides this itself, whatever the host asks for.
    if (isLanguage(model) || !sendsMetrics(assignment.job)) return null;
    const all = async function* (): AsyncGenerator<Batch> {
      for (let i = 0; i < data.heldOut.length; i++) yield (await data.heldOut.at(i))!;
    };
    if (isClassifier(model))
      return reportOf(await outputsOfBatches(model, all(), (inputs) => trainer.predict!(inputs, model.shape)));
    // A PyTorch island may lack ONNX Runtime. It still trains and validates.
    const runtime = await this.#platform.runtime('cpu', assignment.threads).catch(() => undefined);
    if (runtime === undefined) return null;
    return reportOf(await predictBatches(model, await trainer.measured(), all(), runtime, assignment.threads));
  }

  async save(checkpoint: string, clocks: readonly FragmentClock[], exchange: ExchangeState): Promise<void> {
    const { trainer, assignment, checkpoints, personal } = this.#ready();
    if (checkpoints === undefined) return;
    await this.#commit();
    await this.#saving;
    const rest = { run: assignment.run, checkpoint, clocks, exchange, personal, variates: this.#variates?.known };
    const [state, staging] = [await trainer.save(), this.#staging];
    if (staging === undefined) return saveIslandCheckpoint(checkpoints, { ...rest, trainer: state });
    const copy = await staging.captureState(state);
    this.#saving = saveIslandCheckpoint(checkpoints, { ...rest, trainer: copy }).then(() => staging.freeState());
    // `saved` reports a failure.
    this.#saving.catch(() => {});
  }

  saved(): Promise<void> {
    return this.#saving;
  }

  async restore(checkpoint: string | null, versions: readonly number[]): ReturnType<IslandTrainer['restore']> {
    const { trainer, assignment, checkpoints, personal } = this.#ready();
    if (checkpoints === undefined) return null;
    const saved = await openIntactCheckpoint(checkpoints, assignment.run, checkpoint, {
      globals: this.#globals,
      isRequired: personal.length > 0,
      say: (sentence, code) => this.#platform.say(sentence, code),
    });
    if (saved === undefined) return null;
    try {
      // Do not restore personalized parameters into a run that would now upload them.
      if (saved.personal?.some((name) => !personal.includes(name)) === true) {
        saved.exchange.residuals.forEach(release);
        return null;
      }
      // A verified round must start from the global parameters, so local progress is not restored.
      const unmoved =
        assignment.commits !== true &&
        saved.clocks.length === versions.length &&
        saved.clocks.every((c, i) => c.version === versions[i]);
      const own = new Map(personal.map((name) => [name, saved.trainer.parameters.get(name)!]));
      // If the run has advanced, the shared momentum just received is newer than the checkpoint's.
      const shared = assignment.fragments[assignment.job.outer.fragments];
      const sent = shared === undefined ? new Map() : unpack(shared, await this.snapshot(shared.index));
      const moments = joinArrays(saved.trainer.moments, sent);
      // The host expects committed steps to begin at the run's step, to which the island then skips.
      const step = assignment.commits === true ? 0 : saved.trainer.step;
      await trainer.load(unmoved ? saved.trainer : { ...saved.trainer, step, parameters: own, moments });
      this.#variates?.begin(saved.trainer.step - (unmoved ? saved.clocks[0]!.steps : 0), saved.variates);
      return { clocks: unmoved ? saved.clocks : null, exchange: saved.exchange };
    } finally {
      saved.close();
    }
  }

  async skipTo(runStep: number): Promise<number> {
    const { trainer } = this.#ready();
    if (runStep > trainer.steps) {
      trainer.skipTo(runStep);
      this.#variates?.begin(runStep);
    }
    await this.#correct();
    return trainer.steps;
  }

  async keep(): Promise<string | null> {
    const { trainer, assignment, model, personal } = this.#ready();
    if (personal.length === 0) return null;
    await this.#commit();
    return this.#platform.keepModel?.(assignment, model, await trainer.measured()) ?? null;
  }

  async renewData(offer: DataOffer): Promise<void> {
    this.#work?.data.renew?.(offer);
  }

  async release(): Promise<void> {
    await this.#saving.catch(() => {});
    await this.#work?.examples?.close();
    this.#platform.close();
    await this.#work?.trainer.release();
    this.#work = undefined;
  }

  #ready() {
    if (this.#work === undefined)
      throw new HelioError('HELIO-2001', 'The trainer was used before it was prepared.', 'Report this.');
    return this.#work;
  }
}

/** How far the learning rate schedule is ahead of the island's own count, after this many more steps. */
const scheduleLeadOf = (assigned: RangePosition | undefined, more: number): number =>
  assigned === undefined ? 0 : (assigned.steps + more) * (assigned.scheduleStride - 1);

/** Resolves to undefined if `promise` takes longer than `ms`. A later rejection surfaces when it is awaited again. */
async function within<T>(ms: number, promise: Promise<T>): Promise<T | undefined> {
  let timer: NodeJS.Timeout | undefined;
  const late = new Promise<undefined>((resolve) => {
    timer = setTimeout(() => resolve(undefined), ms);
  });
  promise.catch(() => {});
  return Promise.race([promise, late]).finally(() => clearTimeout(timer));
}
