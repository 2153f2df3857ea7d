import { codecFor } from '../../../../exchange/outer/codecs/index.ts';
import { readNumbers } from '../../../../exchange/outer/codecs/numbers.ts';
import type { Fragment } from '../../../../exchange/outer/fragments/fragments.ts';
import type { EncodedFragment } from '../../../../exchange/protocol/frame.ts';
import { pyTorchReason } from '../../../../exchange/protocol/run-file/requirements.ts';
import type { Job } from '../../../../exchange/protocol/run-file/run-file.ts';
import {
  ANSWER_SIGNATURE_BYTES,
  GRADIENT_SAMPLES,
  type StepCommitment,
  sampleIndices,
  weightIndicesOf,
} from '../../../../exchange/protocol/step-checks.ts';
import { trainingOf } from '../../../../ml/layout/layout.ts';
import { parametersOf } from '../../../../ml/models/model.ts';
import type { BuiltinRun } from '../../prepare/prepare-run.ts';
import type { Challenge } from './check-files.ts';
import { type SampledUpdate, type SampledVersion, StepTrail } from './step-trail.ts';
import { SECRET_SAMPLES, type StepBound, stepBoundOf } from './weight-bounds.ts';

/** Finer formats come first. */
const BASES = ['none', 'int8', 'nf4'];
/** Islands quantize no smaller base unless the run file asks for it. */
const MIN_QUANTIZED_PARAMETERS = 5e7;

/** The coarsest base format that an island may declare. */
export const coarsestBaseOf = ({ model }: Job, frozenParameters: number): StepCommitment['base'] =>
  model.quantization ?? (frozenParameters >= MIN_QUANTIZED_PARAMETERS ? 'nf4' : 'none');

/** The sizes of a run's trained weights, and their values at the sampled and the secret indices. */
export class SampledModel {
  readonly terms: { readonly runSteps: number; readonly answerBytes: number };
  readonly maxAnswerBytes: number;
  readonly tokensPerStep: number;
  readonly #job: Job;
  readonly #layout: Fragment;
  readonly #frozen: number;
  readonly #secretSeed: number;
  readonly #indices: { readonly sample: readonly number[]; readonly secret: readonly number[] };
  readonly #isOneStep: StepBound;
  #latest: { readonly version: number; readonly sampled: Promise<SampledVersion> } | undefined;

  /** @param secretSeed must be unpredictable to islands */
  constructor(
    { job, model, fragments, parameterCount }: Pick<BuiltinRun, 'job' | 'model' | 'fragments' | 'parameterCount'>,
    secretSeed: number,
  ) {
    const layout = fragments[0]!;
    const { elements } = layout;
    [this.#job, this.#layout, this.#frozen, this.#secretSeed] = [job, layout, parameterCount - elements, secretSeed];
    this.#indices = { sample: weightIndicesOf(elements), secret: sampleIndices(elements, SECRET_SAMPLES, secretSeed) };
    const specs = new Map(parametersOf(model).map((spec) => [spec.name, spec]));
    const trained = layout.tensors.map(({ name }) => specs.get(name)!);
    const { optimizer } = trainingOf(job, model);
    const { maxInnerRateFactor = 1 } = job.outer;
    this.#isOneStep = stepBoundOf(trained, this.#indices.sample, optimizer, job.inner.clipNorm, maxInnerRateFactor);
    this.terms = { runSteps: job.stop.steps, answerBytes: 4 * elements };
    const rows = job.batch * (job.dpo === undefined ? 1 : 2);
    this.tokensPerStep = rows * ('contextLength' in model ? job.context : 1);
    const codecState = elements + codecFor(job.outer.upCodec, layout).memoryElements;
    this.maxAnswerBytes = ANSWER_SIGNATURE_BYTES + 4 * (elements + Math.max(codecState, rows * (GRADIENT_SAMPLES + 2)));
  }

  newTrail(mayInherit: boolean, roundSteps?: number): StepTrail {
    return new StepTrail({ isOneStep: this.#isOneStep, maxTokensPerStep: this.tokensPerStep }, mayInherit, roundSteps);
  }

  /** Why the run does not accept a step's declared arithmetic; undefined if it does. */
  objectionTo({ engine, base }: StepCommitment): string | undefined {
    // The host could not recompute such a step, and would pay for it unchecked.
    if (engine === 'embedded' && pyTorchReason(this.#job) !== undefined)
      return 'it declares the embedded engine, which cannot train this run';
    const quantization = coarsestBaseOf(this.#job, this.#frozen);
    const isAllowed = BASES.indexOf(base) <= BASES.indexOf(quantization) && (engine === 'pytorch' || base !== 'nf4');
    return isAllowed ? undefined : `it trains on an ${base} base, which this run does not allow`;
  }

  /** @param read returns the current global weights, which are of this version, at the indices */
  sampleVersion(
    { version, runStep }: { readonly version: number; readonly runStep: number },
    read: (indices: readonly number[]) => Promise<Float32Array>,
  ): Promise<SampledVersion> {
    const { sample, secret } = this.#indices;
    if (this.#latest?.version !== version) {
      const sampled = read([...sample, ...secret]).then((values) => ({
        runStep,
        sample: values.subarray(0, sample.length),
        secret: values.subarray(sample.length),
      }));
      this.#latest = { version, sampled };
    }
    return this.#latest.sampled;
  }

  storedOf(version: SampledVersion | undefined): Challenge['start'] {
    return version && { sample: [...version.sample], secret: [...version.secret], secretSeed: this.#secretSeed };
  }

  /** @throws HelioError HELIO-4004 if the update is malformed */
  sampleUpdate({ form, codec, payload }: EncodedFragment): Pick<SampledUpdate, 'isWeights' | 'sample' | 'secret'> {
    const parts = [this.#indices.sample, this.#indices.secret].map((indices) => ({ indices, values: [] as number[] }));
    const visit = (chunk: Float32Array, offset: number): void => {
      for (const { indices, values } of parts)
        while (indices[values.length]! < offset + chunk.length) values.push(chunk[indices[values.length]! - offset]!);
    };
    if (form === 'parameters') readNumbers('f32', this.#layout.elements, payload, visit);
    else codecFor(codec, this.#layout).read(payload, visit);
    const [sample, secret] = parts.map(({ values }) => Float32Array.from(values));
    return { isWeights: form === 'parameters', sample: sample!, secret: secret! };
  }
}
