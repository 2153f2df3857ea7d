import type { RlBatch } from '../../exchange/protocol/rl.ts';
import { type DataSizes, learningRateAt } from '../../ml/layout/layout.ts';
import { isLanguage, loraOf, parametersOf } from '../../ml/models/model.ts';
import { EmbeddedPolicy } from '../../ml/rl/embedded-policy.ts';
import { learnFrom } from '../../ml/rl/grpo-learner.ts';
import type { PolicyEngine } from '../../ml/rl/policy-engine.ts';
import { countParameters, elementsOf, type ParameterArrays, trainable } from '../../ml/tensor/parameters.ts';
import type { TrainingEngine } from '../../ml/training/training-engine.ts';
import { HelioError } from '../../util/errors.ts';
import { type Floats, hold, release, retain } from '../../util/floats.ts';
import type { Assignment, KeptProgress, LearnedBatch } from '../core/trainer-interface.ts';
import { tensorsOf } from './assigned-parameters.ts';
import { freeActivationBytes } from './embedded-engine.ts';
import { type EngineRequest, LocalTrainer, type TrainerPlatform } from './local-trainer.ts';

export interface LearnerPlatform extends TrainerPlatform {
  /** The sizes in an assignment's `preparation`, without opening any data. */
  dataSizes(assignment: Assignment): DataSizes;
  /** Like `otherEngine`, with the passes of GRPO. */
  otherPolicy?(request: EngineRequest): Promise<StartedPolicy | undefined>;
}

export type StartedPolicy = PolicyEngine & { readonly trainer: TrainingEngine };

/** Without a KL penalty, the KL figure costs a forward pass, so only one batch in this many has it. */
const KL_INTERVAL = 5;

/**
 * A learner's trainer. Parameters, merges and checkpoints are those of any island; the batches come from the host.
 * It keeps the last `rl.maxStaleness` + 1 policy versions, to check each group against the one that sampled it.
 */
export class LearnerTrainer extends LocalTrainer {
  readonly #engine: { policy?: StartedPolicy; base?: ParameterArrays | undefined };
  #assignment: Pick<Assignment, 'job' | 'fragments'> | undefined;
  readonly #versions = new Map<number, Floats>();
  /** The global parameters last loaded. Their version is known when the next batch arrives. */
  readonly #newest: Floats[] = [];
  #isAtNewest = true;
  #batches = 0;

  constructor(platform: LearnerPlatform) {
    const engine: { policy?: StartedPolicy; base?: ParameterArrays | undefined } = {};
    super({
      openData: async (assignment) => ({ sizes: platform.dataSizes(assignment), data: NO_DATA }),
      async otherEngine(request) {
        engine.base = baseOf(request);
        const policy = (await platform.otherPolicy?.(request)) ?? (await embeddedPolicy(platform, request));
        engine.policy = policy;
        return policy.trainer;
      },
      suspendable: platform.suspendable,
      runtime: (device, threads) => platform.runtime(device, threads),
      openBase: (base) => platform.openBase(base),
      checkpoints: (assignment) => platform.checkpoints(assignment),
      say: (sentence, code) => platform.say(sentence, code),
      close: () => platform.close(),
    });
    this.#engine = engine;
  }

  override async prepare(assignment: Assignment, fragments: readonly Floats[]): Promise<void> {
    this.#assignment = { job: assignment.job, fragments: assignment.fragments };
    hold(this.#newest, 0, fragments[0]!);
    await super.prepare(assignment, fragments);
  }

  /** A staged merge would bypass {@link take}, and rollouts would be checked against an outdated policy. */
  override async canStage(): Promise<boolean> {
    return false;
  }

  override async take(fragment: number, parameters: Floats, kept: KeptProgress, place: number): Promise<void> {
    await super.take(fragment, parameters, kept, place);
    if (fragment !== 0) return;
    hold(this.#newest, 0, parameters);
    this.#isAtNewest = kept.kind === 'share' && kept.share === 0;
  }

  override restore(checkpoint: string | null, versions: readonly number[]): ReturnType<LocalTrainer['restore']> {
    this.#isAtNewest = false;
    return super.restore(checkpoint, versions);
  }

  async learn(batch: RlBatch, version: number): Promise<LearnedBatch> {
    const { job, fragments } = this.#assignment!;
    const rl = job.rl!;
    requireFits(batch, job.context);
    this.#forget((kept) => kept >= version || kept < version - rl.maxStaleness);
    this.#versions.set(version, retain(this.#newest[0]!));
    const needsBase = batch.purpose === 'train' && (this.#batches++ % KL_INTERVAL === 0 || rl.klWeight > 0);
    const policies = {
      version: (wanted: number): ParameterArrays | undefined =>
        this.#versions.has(wanted) ? tensorsOf(fragments[0]!, this.#versions.get(wanted)!) : undefined,
      local: this.#isAtNewest ? version : undefined,
      base: needsBase ? this.#engine.base : undefined,
    };
    const learned = await learnFrom(this.#engine.policy!, batch, policies, rl);
    if (learned.step === null) return learned;
    this.#isAtNewest = false;
    const learningRate = learningRateAt(job, this.#engine.policy!.trainer.steps);
    return { ...learned, step: { ...learned.step, learningRate } };
  }

  override async release(): Promise<void> {
    this.#forget(() => true);
    this.#newest.splice(0).forEach(release);
    await super.release();
  }

  #forget(isUnwanted: (version: number) => boolean): void {
    for (const [version, parameters] of this.#versions) {
      if (!isUnwanted(version)) continue;
      release(parameters);
      this.#versions.delete(version);
    }
  }
}

const NO_DATA = {
  batches(): never {
    throw new HelioError('HELIO-2001', 'A learner has no data of its own.', 'Report this.');
  },
  heldOut: [],
};

async function embeddedPolicy(platform: LearnerPlatform, request: EngineRequest): Promise<EmbeddedPolicy> {
  const { assignment, options, parameters } = request;
  const { model } = options;
  if (!isLanguage(model)) throw malformedRun('a model that generates no text');
  const runtime = await platform.runtime(assignment.device, options.threads);
  const trained = countParameters(trainable(parametersOf(model)));
  const frozen = countParameters(parametersOf(model)) - trained;
  const memoryBytes = platform.memoryBytes?.(assignment) ?? Number.POSITIVE_INFINITY;
  const freeBytes = freeActivationBytes(assignment.job, { trained, frozen }, 'none', memoryBytes);
  const policy = await EmbeddedPolicy.create({ ...options, model, runtime, freeBytes }, parameters);
  const device = runtime.provider === 'webgpu' ? 'WebGPU' : 'CPU';
  platform.started?.({ name: 'embedded', device, precision: 'float32' });
  return policy;
}

/** Adapters of zeros give the base model. Full training keeps no copy of it. */
function baseOf({ assignment, options: { model } }: EngineRequest): ParameterArrays | undefined {
  if (loraOf(model) !== undefined)
    return new Map(trainable(parametersOf(model)).map((spec) => [spec.name, new Float32Array(elementsOf(spec))]));
  if (assignment.job.rl!.klWeight > 0) throw malformedRun('rl.klWeight without model.lora');
  return undefined;
}

function requireFits({ groups }: RlBatch, context: number): void {
  for (const { prompt, completions } of groups) {
    const length = prompt.length + Math.max(...completions.map(({ tokens }) => tokens.length));
    if (length > context) throw malformedRun(`a rollout of ${length} tokens, but a context of ${context}`);
  }
}

const malformedRun = (what: string): HelioError =>
  new HelioError('HELIO-4004', `The host's run has ${what}.`, 'Both sides must run the same version of Heliotrope.');
