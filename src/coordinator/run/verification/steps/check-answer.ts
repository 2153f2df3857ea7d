import type { Batch } from '../../../../data/batches.ts';
import { contentHash } from '../../../../exchange/protocol/hash.ts';
import { isSignedBy } from '../../../../exchange/protocol/identity.ts';
import type { Job } from '../../../../exchange/protocol/run-file/run-file.ts';
import {
  ANSWER_SIGNATURE_BYTES,
  commitmentText,
  decodeSample,
  GRADIENT_SAMPLES,
  type StepCommitment,
  sampleIndices,
  type UpdateCommitment,
  unpackGradients,
  weightIndicesOf,
} from '../../../../exchange/protocol/step-checks.ts';
import { seedOf } from '../../../../island/trainer/local-trainer.ts';
import { gather } from '../../../../ml/training/step-record.ts';
import { floatBytes } from '../../../../util/floats.ts';
import type { Challenge } from './check-files.ts';
import type { GradientRequest, RecomputedGradient } from './gradient-engine.ts';
import { judgeGradient, pickMicroBatch, rowLengthsOf } from './judge-gradient.ts';
import { changedAlike, difference, hasOutlier, SECRET_SAMPLES } from './weight-bounds.ts';

/** The expensive parts of a check. */
export interface Recomputer {
  batches(step: {
    readonly shard: number;
    readonly seed: number;
    readonly position: number;
  }): Promise<readonly Batch[]>;
  gradient(request: GradientRequest): Promise<RecomputedGradient>;
  isEncodingOf(update: UpdateCommitment, change: Float32Array, state: Float32Array): Promise<boolean>;
}

export interface CheckedRun {
  readonly run: string;
  readonly job: Job;
  readonly elements: number;
  readonly recomputer: Recomputer;
  /** Uniform in [0, 1), and unpredictable to islands. */
  readonly random: () => number;
}

export interface Verdict {
  /** `lost`: the answer is not what the island committed to, as after a disk fault, and so proves nothing. */
  readonly outcome: 'passed' | 'inconclusive' | 'lost' | 'false';
  /** The finding, unless the check passed. */
  readonly why?: string;
  /** The tokens that were recomputed. */
  readonly tokens?: number;
  /** The relative L2 error of the island's gradient (see `gradientDistance`), capped at 1. */
  readonly distance?: number;
  /** See `GradientJudgement`. */
  readonly roundingShare?: number | undefined;
}

const DAMAGED: Verdict = { outcome: 'lost', why: 'its answer does not match its commitment' };

export async function checkAnswer(run: CheckedRun, challenge: Challenge, answer: Uint8Array): Promise<Verdict> {
  const { id, key, commitment } = challenge;
  const signature = new TextDecoder().decode(answer.subarray(0, ANSWER_SIGNATURE_BYTES)).trim();
  const values = floatsOf(answer.subarray(ANSWER_SIGNATURE_BYTES));
  const [first, second] = [values.subarray(0, run.elements), values.subarray(run.elements)];
  const expected =
    commitment.kind === 'step' ? [commitment.weights, commitment.gradients] : [commitment.change, commitment.before];
  const hashes = await Promise.all([first, second].map((part) => contentHash(floatBytes(part))));
  if (first.length !== run.elements || hashes.join() !== expected.join()) return DAMAGED;
  if (!(await isSignedBy(key, commitmentText(run.run, id, commitment), signature))) return DAMAGED;
  if (commitment.kind === 'step') return checkStep(run, challenge, commitment, first, second);
  const change = gather(first, weightIndicesOf(run.elements));
  const { start } = challenge;
  const sample = decodeSample(commitment.sample);
  if (start !== undefined && !isSame(change, difference(sample, Float32Array.from(start.sample))))
    return { outcome: 'false', why: 'the change that it compressed is not the result of its steps' };
  if (await run.recomputer.isEncodingOf(commitment, first, second)) return { outcome: 'passed' };
  return { outcome: 'false', why: 'its upload is not the encoding of the update that it committed to' };
}

async function checkStep(
  { job, elements, recomputer, random }: CheckedRun,
  { island, shard, start }: Challenge,
  step: StepCommitment,
  weights: Float32Array,
  gradients: Float32Array,
): Promise<Verdict> {
  const { place, dataLead, engine, precision, base } = step;
  const proven = (what: string): Verdict => ({ outcome: 'false', why: `in step ${place}, ${what}` });
  const sample = gather(weights, weightIndicesOf(elements));
  if (!isSame(sample, decodeSample(step.sample))) return proven('its weights differ from the sample that it sent');
  if (start !== undefined) {
    const secret = gather(weights, sampleIndices(elements, SECRET_SAMPLES, start.secretSeed));
    const [sampleBefore, secretBefore] = [Float32Array.from(start.sample), Float32Array.from(start.secret)];
    if (!changedAlike(difference(sample, sampleBefore), difference(secret, secretBefore)))
      return proven('its other weights have changed unlike the sampled ones');
  }
  if (hasOutlier(weights, sample)) return { outcome: 'lost', why: `in step ${place}, a weight is too large to check` };
  const seed = await seedOf(job, island);
  const batches = await recomputer.batches({ shard, seed, position: place + dataLead });
  const tokens = batches.reduce((sum, { count }) => sum + count, 0);
  if (step.tokens > tokens) return proven(`it claims ${step.tokens} tokens, but the step has ${tokens}`);
  if (tokens === 0) return { outcome: 'passed' };
  if (step.tokens === 0) return { outcome: 'lost', why: `it has skipped step ${place}, and too many others` };
  const lengths = rowLengthsOf(batches);
  const microBatches = unpackGradients(gradients, Math.min(elements, GRADIENT_SAMPLES)) ?? [];
  const picked = pickMicroBatch(microBatches, lengths, random());
  const splitsPairs = job.dpo !== undefined && picked?.rows.length !== 0;
  if (picked === undefined || splitsPairs) return proven('its micro-batches are not the rows of that step');
  const [numerics, { rows }] = [{ engine, precision, base }, picked];
  const recomputed = await recomputer.gradient({ numerics, weights, batches, rows, place, seed });
  const hasExperts = JSON.stringify(job.model.tensors ?? '').includes('.experts.');
  const { verdict, distance, tolerance, roundingShare } = judgeGradient(
    picked.gradient,
    recomputed,
    numerics,
    hasExperts,
  );
  const costOf = (own: readonly number[]): number => own.reduce((sum, each) => sum + each, 0);
  const share = rows.length === 0 ? 1 : costOf(rows.map((row) => lengths[row]!)) / costOf(lengths);
  const why = `in step ${place}, its gradient differs from the recomputed one by ${percent(distance)}, and ${percent(tolerance)} is allowed for ${precision}`;
  return { outcome: verdict, why, tokens: Math.round(share * tokens), distance: Math.min(1, distance), roundingShare };
}

const percent = (share: number): string => (share > 10 ? 'over 1,000 %' : `${Number((100 * share).toPrecision(2))} %`);

const isSame = (a: Float32Array, b: Float32Array): boolean =>
  a.length === b.length && a.every((value, i) => value === b[i]);

function floatsOf(bytes: Uint8Array): Float32Array {
  const aligned = bytes.byteOffset % 4 === 0 ? bytes : Uint8Array.from(bytes);
  return new Float32Array(aligned.buffer, aligned.byteOffset, Math.floor(aligned.length / 4));
}
