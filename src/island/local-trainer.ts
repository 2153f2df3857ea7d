import type { Batch } from '../data/batches.ts';
import type { Provider, Runtime } from '../ml/engine/session.ts';
import { type ModelConfig, parametersOf } from '../ml/models/model.ts';
import { countParameters, initializeParameter, type ParameterArrays, trainable } from '../ml/tensor/parameters.ts';
import type { Safetensors } from '../ml/tensor/safetensors.ts';
import { joinArrays, LazyArrays } from '../ml/tensor/tensor-source.ts';
import { type Evaluation, type StepResult, Trainer, type TrainerState } from '../ml/training/trainer.ts';
import { type Fragment, shapeOf, unpack } from '../outer/fragments.ts';
import { wantedOf } from '../outer/sampling.ts';
import type { DataOffer } from '../protocol/delivery.ts';
import { digest } from '../protocol/hash.ts';
import type { Job } from '../protocol/run-file.ts';
import type { Work } from '../protocol/work.ts';
import { HelioError } from '../util/errors.ts';
import { ControlVariates } from './control-variates.ts';
import type { LoadedData } from './delivered-data.ts';
import type { FragmentClock } from './fragment-clock.ts';
import type { ExchangeState } from './fragment-exchange.ts';
import { type CheckpointPlace, openIslandCheckpoint, saveIslandCheckpoint } from './island-checkpoint.ts';
import { type DataSizes, modelOf, momentumFragmentsOf, pathOf, personalOf, trainingOf } from './layout.ts';
import { unpackMoments } from './moments.ts';
import { PrivateExamples } from './private-examples.ts';
import type { Assignment, IslandTrainer, Kept } from './trainer-interface.ts';
import { WorkRecord } from './work-record.ts';

/** What a trainer needs of the machine that it runs on: Node's or a browser's. */
export interface TrainerMachine {
  runtime(device: Provider, threads: number): Promise<Runtime>;
  /** @param seed of the island's own order, as {@link seedOf} has it */
  openData(assignment: Assignment, seed: number): Promise<{ readonly sizes: DataSizes; readonly data: LoadedData }>;
  openBase(base: NonNullable<Assignment['base']>): Safetensors;
  /** Where checkpoints of this run are kept; undefined where nothing can be. */
  checkpoints(assignment: Assignment): Promise<CheckpointPlace | undefined>;
  /** Tells the island's owner. */
  say(sentence: string): void;
  /** Writes the island's own whole model. @returns where, if this machine can */
  keepModel?(assignment: Assignment, model: ModelConfig, parameters: ParameterArrays): string;
  /** The run is over for this trainer. */
  close(): void;
}

export interface RepeatedRound {
  readonly own: Float32Array;
  readonly tokens: number;
}

/** What an island keeps from turn to turn; without variates it has learned none yet. */
export interface OwnState {
  readonly trainer: TrainerState;
  readonly variates?: ControlVariates | undefined;
}

/** A step of an island that may say no more about its data. */
const NOTHING_LEARNED: StepResult = { loss: 0, gradNorm: 0, tokens: 0, skipped: false };

/** How long a step waits for its data before messages are heard. */
const DATA_MS = 1_000;

/** Trains in this thread: drives the engine, draws batches, keeps checkpoints. */
export class LocalTrainer implements IslandTrainer {
  readonly #machine: TrainerMachine;
  /** Batches of the next step, from when it was asked for. */
  #next: { readonly first: number; readonly batches: Promise<readonly Batch[] | null> } | undefined;
  #work:
    | {
        readonly assignment: Assignment;
        readonly model: ModelConfig;
        /** Names of what never leaves this island. */
        readonly personal: readonly string[];
        readonly trainer: Trainer;
        readonly data: LoadedData;
        readonly checkpoints: CheckpointPlace | undefined;
        readonly examples: PrivateExamples | undefined;
      }
    | undefined;
  /** Where its work is checked: such runs have one fragment, which is taken whole. */
  #record: WorkRecord | undefined;
  /** With SCAFFOLD, whose runs have one fragment too. */
  #variates: ControlVariates | undefined;
  #newVariates: (() => ControlVariates) | undefined;

  constructor(machine: TrainerMachine) {
    this.#machine = machine;
  }

  async prepare(assignment: Assignment, fragments: readonly Float32Array[]): Promise<void> {
    this.#work = await prepareWork(assignment, fragments, this.#machine);
    this.#record = assignment.checked === true ? new WorkRecord(fragments[0]!) : undefined;
    const { job } = assignment;
    if (job.outer.strategy === 'scaffold')
      this.#newVariates = () => new ControlVariates(fragments[0]!, (from, to) => pathOf(job, from, to), shareOf(job));
    this.#variates = this.#newVariates?.();
  }

  async step(): ReturnType<IslandTrainer['step']> {
    const { trainer, data, assignment, examples } = this.#ready();
    const { microBatches } = assignment.job.inner;
    const first = trainer.steps * microBatches;
    // Those of another step were for a place that it has left.
    if (this.#next?.first !== first)
      this.#next = {
        first,
        batches:
          examples?.draw(trainer.steps) ??
          Promise.all(Array.from({ length: microBatches }, (_, i) => data.batches(first + i))),
      };
    const batches = await within(DATA_MS, this.#next.batches);
    if (batches === undefined) return null;
    this.#next = undefined;
    if (batches === null) {
      trainer.moveTo(trainer.steps + 1);
      return { ...NOTHING_LEARNED, epsilon: examples!.epsilon };
    }
    await this.#record?.steps(trainer);
    const result = await trainer.step(...batches);
    return examples === undefined ? result : { ...result, epsilon: examples.epsilon };
  }

  async snapshot(fragment: number): Promise<Float32Array> {
    const { trainer, assignment } = this.#ready();
    const { elements, tensors } = assignment.fragments[fragment]!;
    const own = new Float32Array(elements);
    await trainer.read(
      tensors.map((t) => t.name),
      own,
    );
    return this.#variates?.handIn(own, trainer.steps) ?? own;
  }

  async take(fragment: number, parameters: Float32Array, kept: Kept, place: number): Promise<void> {
    const { trainer, assignment } = this.#ready();
    const layout = assignment.fragments[fragment]!;
    await trainer.write(
      unpack(layout, parameters),
      kept.kind === 'share' ? kept : { kind: 'moved', from: unpack(layout, kept.from) },
    );
    trainer.moveTo(place);
    // What is only measured changes nothing of the round.
    if (kept.kind === 'share' && kept.share === 1) return;
    this.#record?.beginsFrom(parameters);
    this.#variates?.goOn(parameters, place);
    await this.#correct();
  }

  /** With SCAFFOLD: what is added to gradients until the next merge. */
  async #correct(): Promise<void> {
    const { trainer, assignment } = this.#ready();
    const correction = this.#variates?.correction;
    if (correction != null) await trainer.correct(unpack(assignment.fragments[0]!, correction));
  }

  async account(): Promise<Work | null> {
    return this.#record?.account(await this.snapshot(0)) ?? null;
  }

  async moments(hash: string): Promise<Uint8Array<ArrayBuffer> | null> {
    return this.#record?.moments(hash) ?? null;
  }

  /**
   * Computes a round again: from these global parameters and the moments that its island says it began with.
   *
   * @returns where that leads, packed, and how many tokens its steps have @throws HelioError HELIO-4004 when no training leads to such moments
   */
  async repeat(parameters: Float32Array, moments: Uint8Array, steps: number): Promise<RepeatedRound> {
    const { trainer, assignment } = this.#ready();
    const { job, fragments } = assignment;
    const began = unpackMoments(moments, (await trainer.save()).moments, job.inner);
    await trainer.write(unpack(fragments[0]!, parameters));
    await trainer.load({ ...began, parameters: new Map() });
    let tokens = 0;
    for (let done = 0; done < steps; ) {
      const result = await this.step();
      if (result === null) continue;
      tokens += result.tokens;
      done++;
    }
    return { own: await this.snapshot(0), tokens };
  }

  /**
   * Works for another island of the run from now on: simulated ones take turns with one trainer.
   *
   * @param seed of its order, as {@link seedOf} has it
   * @param state as {@link leave} gave it
   */
  async become(seed: number, data: LoadedData, { trainer, variates }: OwnState): Promise<void> {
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

  /** All that is its island's own; it has to become another one before it goes on. */
  async leave(): Promise<OwnState> {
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

  async save(checkpoint: string, clocks: readonly FragmentClock[], exchange: ExchangeState): Promise<void> {
    const { trainer, assignment, checkpoints, personal } = this.#ready();
    if (checkpoints === undefined) return;
    await saveIslandCheckpoint(checkpoints, {
      run: assignment.run,
      checkpoint,
      trainer: await trainer.save(),
      clocks,
      exchange,
      personal,
      variates: this.#variates?.known,
    });
  }

  async restore(checkpoint: string | null, versions: readonly number[]): ReturnType<IslandTrainer['restore']> {
    const { trainer, assignment, checkpoints, personal } = this.#ready();
    if (checkpoints === undefined) return null;
    const saved =
      (await openIslandCheckpoint(checkpoints, assignment.run, checkpoint)) ??
      (await openIslandCheckpoint(checkpoints, assignment.run, null));
    if (saved === undefined) return null;
    try {
      // What was never to leave is not handed to a host that now says nothing of that.
      if (saved.personal?.some((name) => !personal.includes(name)) === true) return null;
      // A round that is to be computed again begins with the global parameters.
      const unmoved =
        this.#record === undefined &&
        saved.clocks.length === versions.length &&
        saved.clocks.every((c, i) => c.version === versions[i]);
      const own = new Map(personal.map((name) => [name, saved.trainer.parameters.get(name)!]));
      // Where the run has gone on, the momentum that it was just sent is newer than its own.
      const shared = assignment.fragments[assignment.job.outer.fragments];
      const sent = shared === undefined ? new Map() : unpack(shared, await this.snapshot(shared.index));
      const moments = joinArrays(saved.trainer.moments, sent);
      await trainer.load(unmoved ? saved.trainer : { ...saved.trainer, parameters: own, moments });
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
    return this.#machine.keepModel?.(assignment, model, await trainer.measured()) ?? null;
  }

  async renewData(offer: DataOffer): Promise<void> {
    this.#work?.data.renew?.(offer);
  }

  async release(): Promise<void> {
    await this.#work?.examples?.close();
    this.#machine.close();
    await this.#work?.trainer.release();
    this.#work = undefined;
  }

  #ready() {
    if (this.#work === undefined)
      throw new HelioError('HELIO-2001', 'The trainer was asked to work before it was prepared.', 'Report this.');
    return this.#work;
  }
}

async function prepareWork(assignment: Assignment, packed: readonly Float32Array[], machine: TrainerMachine) {
  const { job, island, threads, device, fragments } = assignment;
  const seed = await seedOf(job, island);
  const { sizes, data } = await machine.openData(assignment, seed);
  const model = modelOf(job, sizes);
  const personal = personalOf(job, model).map(({ name }) => name);
  requireSame(fragments, job, model, personal);
  const trained = fragments.flatMap((fragment, i) => [...unpack(fragment, packed[i]!)]);
  const base = assignment.base === null ? undefined : machine.openBase(assignment.base);
  // The base's weights are read one by one, as the trainer takes them.
  const parameters = joinArrays(
    new LazyArrays(base?.tensors ?? new Map()),
    new Map([...trained, ...initialOf(personal, job, model)]),
  );
  requireAll(
    parameters,
    parametersOf(model).map((spec) => spec.name),
  );
  const checkpoints = await machine.checkpoints(assignment);
  const examples = await privateExamples(job, model, data, checkpoints, machine);
  const trainer = await Trainer.create(
    {
      ...trainingOf(job, model),
      // A row's dropout mask would tell the host who else is in its batch, if it knew the seed.
      ...(examples === undefined ? { seed } : { seed: secretSeed(), privacy: examples.gradients }),
      runtime: await machine.runtime(device, threads),
      threads,
    },
    parameters,
  ).finally(() => base?.close());
  // What came from the coordinator is what it asks to be measured, until the next merge.
  await trainer.write(new Map(trained));
  return {
    // The trainer has the base now; the file that it came in need not be kept.
    assignment: { ...assignment, base: null },
    model,
    personal,
    trainer,
    data,
    checkpoints,
    examples,
  };
}

/** Of the islands, those that train each round. */
const shareOf = ({ outer: { sampling }, islands }: Job): number =>
  sampling === undefined ? 1 : wantedOf(sampling, islands) / islands;

const secretSeed = (): number => {
  const [low, high] = crypto.getRandomValues(new Uint32Array(2));
  return low! + 2 ** 32 * (high! >>> 12);
};

/** Of a run whose islands protect each of their examples. */
async function privateExamples(
  job: Job,
  model: ModelConfig,
  { examples }: LoadedData,
  place: CheckpointPlace | undefined,
  machine: TrainerMachine,
): Promise<PrivateExamples | undefined> {
  if (job.inner.differentialPrivacy === undefined) return undefined;
  if (examples === undefined)
    throw new HelioError(
      'HELIO-4004',
      'The run protects each example, and its text is laid end to end, where no example is one.',
      'The host has to set data.packing to false.',
    );
  const trained = countParameters(trainable(parametersOf(model)));
  const random = (into: Uint8Array<ArrayBuffer>): void => void crypto.getRandomValues(into);
  return PrivateExamples.open({ job, examples, trained, place, random, say: (sentence) => machine.say(sentence) });
}

/**
 * What an island draws its batches and its dropout masks by: its own, also where several have one shard, and the same whenever it comes back.
 */
export async function seedOf({ seed }: Job, island: string): Promise<number> {
  const hash = await digest(new TextEncoder().encode(`${seed} ${island}`));
  return new DataView(hash.buffer).getUint32(0, true);
}

/** What never leaves an island begins alike on all of them. */
const initialOf = (names: readonly string[], { seed }: Job, model: ModelConfig): ParameterArrays =>
  new Map(
    parametersOf(model).flatMap((spec, index) =>
      names.includes(spec.name) ? [[spec.name, initializeParameter(spec, index, seed)] as const] : [],
    ),
  );

/** What is exchanged has to be what is trained here: names and shapes; in which order is the run's affair. */
function requireSame(fragments: readonly Fragment[], job: Job, model: ModelConfig, personal: readonly string[]): void {
  const exchanged = trainable(parametersOf(model)).filter(({ name }) => !personal.includes(name));
  const own = new Map(exchanged.map((spec) => [spec.name, spec.shape.join(' × ')]));
  for (const { tensors } of momentumFragmentsOf(model, job.outer, job.inner))
    for (const tensor of tensors) own.set(tensor.name, shapeOf(tensor).join(' × '));
  const given = new Map(fragments.flatMap(({ tensors }) => tensors.map((t) => [t.name, shapeOf(t).join(' × ')])));
  const differing = [...new Set([...own.keys(), ...given.keys()])].find((name) => own.get(name) !== given.get(name));
  if (differing === undefined) return;
  const of = (shape: string | undefined): string => (shape === undefined ? 'has no such tensor' : `has it as ${shape}`);
  throw new HelioError(
    'HELIO-4006',
    `Of ${differing} the run's manifest ${of(given.get(differing))}, and the model that this island builds ${of(own.get(differing))}.`,
    'Install the version of Heliotrope that the host has. A model that is given from outside trains on PyTorch islands alone.',
  );
}

function requireAll(parameters: ParameterArrays, names: readonly string[]): void {
  const missing = names.filter((name) => !parameters.has(name));
  if (missing.length === 0) return;
  throw new HelioError(
    'HELIO-4004',
    `The coordinator did not send ${missing.slice(0, 5).join(', ')}${missing.length > 5 ? ` and ${missing.length - 5} more` : ''}.`,
    'Both sides must run the same version of Heliotrope.',
  );
}

/** What a promise becomes, if it does so soon; its error is told to whoever asks then. */
async function within<T>(ms: number, promise: Promise<T>): Promise<T | undefined> {
  let timer: NodeJS.Timeout | undefined;
  const late = new Promise<undefined>((resolve) => {
    timer = setTimeout(() => resolve(undefined), ms);
  });
  promise.catch(() => {});
  return Promise.race([promise, late]).finally(() => clearTimeout(timer));
}
