/**
 * The HTTP protocol between a host and a trusted verifier, which recomputes the gradients of step checks for it. Both
 * must have the same version of Heliotrope, so the formats may change in any release.
 *
 * - `GET checks/next` returns a line of JSON and then the weights, or 204. A check names the step to recompute, but not
 *   the island or its gradient.
 * - `GET bases/RUN?from=OFFSET` returns the run's `base` transfer from that byte.
 * - `POST checks/ID` reports `working`, and then `gradient` or `failed`. 404 means that the host has stopped waiting.
 */
import { z } from 'zod';
import type { Batch } from '../../../../data/batches.ts';
import { fragmentsIn, manifestOf } from '../../../../exchange/outer/fragments/fragments.ts';
import { type BaseOffer, baseOfferSchema } from '../../../../exchange/protocol/base-offer.ts';
import { type InvitationLink, readLink, writeLink } from '../../../../exchange/protocol/invitation.ts';
import { manifestSchema } from '../../../../exchange/protocol/manifest.ts';
import { readJob } from '../../../../exchange/protocol/run-file/job.ts';
import type { GradientRequest, RecomputedGradient } from '../steps/gradient-engine.ts';
import type { RecomputedModel } from '../steps/gradient-thread.ts';

export const VERIFIER_PATH = '/v1/verifier';
export const VERSION_HEADER = 'x-heliotrope-version';
/** A request for a check is answered within this time, which is below the timeouts of the client and of proxies. */
export const LONG_POLL_MS = 20_000;
export const HEARTBEAT_MS = 10_000;

/** The token takes the place of an invitation, so no coordinator admits a verifier as an island, and vice versa. */
export function writeVerifierLink(host: Pick<InvitationLink, 'addresses' | 'secure' | 'fingerprint'>, token: string) {
  const [address, fragment] = writeLink({ ...host, run: undefined, invitation: null }).split('#');
  const secrets = new URLSearchParams(fragment);
  secrets.delete('invitation');
  secrets.set('verifier', token);
  return `${address}#${secrets}`;
}

export type VerifierLink = InvitationLink & { readonly token: string };

/** @returns undefined if the text is no verifier's link @throws HelioError HELIO-1006 if it is malformed */
export function readVerifierLink(text: string): VerifierLink | undefined {
  const token = new URLSearchParams(text.split('#')[1]).get('verifier');
  return token === null ? undefined : { ...readLink(`${text}&invitation=none`), token };
}

export interface VerifierCheck {
  readonly id: string;
  readonly run: string;
  readonly model: RecomputedModel;
  readonly base: BaseOffer | null;
  readonly request: GradientRequest;
}

const bytesOf = ({ buffer, byteOffset, byteLength }: ArrayBufferView): Buffer =>
  Buffer.from(buffer, byteOffset, byteLength);
/** A copy, which is aligned. */
const bufferOf = (base64: string): ArrayBuffer => new Uint8Array(Buffer.from(base64, 'base64')).buffer;

const encodeArray = (values: Float32Array | BigInt64Array) => ({
  type: values instanceof Float32Array ? 'float32' : 'int64',
  data: bytesOf(values).toString('base64'),
});
const floats = z
  .object({ type: z.literal('float32'), data: z.string() })
  .transform(({ data }) => new Float32Array(bufferOf(data)));
const integers = z
  .object({ type: z.literal('int64'), data: z.string() })
  .transform(({ data }) => new BigInt64Array(bufferOf(data)));
const counter = z.int().min(0);

const batchSchema = z.object({
  input: z.union([floats, integers]),
  shape: z.array(counter),
  targets: z.union([floats, integers]),
  targetShape: z.array(counter),
  weights: floats,
  count: z.number(),
  pairs: counter.exactOptional(),
});

const headerSchema = z.object({
  id: z.uuid(),
  run: z.string().regex(/^[\w.-]+$/),
  job: z.record(z.string(), z.unknown()),
  manifest: manifestSchema,
  preparation: z.string(),
  parameterCount: counter,
  base: baseOfferSchema.nullable(),
  numerics: z.object({
    engine: z.enum(['embedded', 'pytorch']),
    precision: z.enum(['float32', 'tf32', 'bfloat16', 'float16']),
    base: z.enum(['none', 'int8', 'nf4']),
  }),
  batches: z.array(batchSchema),
  rows: z.array(counter),
  place: counter,
  seed: counter,
});

const encodeBatch = (batch: Batch) => ({
  ...batch,
  input: encodeArray(batch.input),
  targets: encodeArray(batch.targets),
  weights: encodeArray(batch.weights),
});

/** A line of JSON, followed by the trainable weights as float32. */
export function encodeCheck({ model, request, ...rest }: VerifierCheck): readonly Uint8Array[] {
  const [{ fragments, ...described }, { weights, batches, ...step }] = [model, request];
  const header = { ...rest, ...described, ...step, manifest: manifestOf(fragments), batches: batches.map(encodeBatch) };
  return [Buffer.from(`${JSON.stringify(header)}\n`), bytesOf(weights)];
}

/** @throws if the body is malformed */
export function decodeCheck(body: ArrayBuffer): VerifierCheck {
  const end = Buffer.from(body).indexOf('\n');
  const header = headerSchema.parse(JSON.parse(Buffer.from(body).toString('utf8', 0, end)));
  const { id, run, base, job, manifest, preparation, parameterCount, ...step } = header;
  const [fragments, weights] = [fragmentsIn(manifest), new Float32Array(body.slice(end + 1))];
  if (weights.length !== fragments[0]?.elements) throw new Error(`a check has ${weights.length} weights`);
  const model = { job: readJob(job).job, fragments, preparation, parameterCount };
  return { id, run, base, model, request: { ...step, weights } };
}

/** Numbers are sent as bytes, because they may be NaN. */
export const encodeResult = ({ gradient, lossSum }: RecomputedGradient) => ({
  kind: 'gradient',
  gradient: encodeArray(gradient),
  lossSum: encodeArray(Float32Array.of(lossSum)),
});

/** A verifier's report on a check that it has taken. */
export const reportSchema = z.discriminatedUnion('kind', [
  z.object({ kind: z.literal('working') }),
  z.object({ kind: z.literal('failed'), why: z.string() }),
  z.object({ kind: z.literal('gradient'), gradient: floats, lossSum: floats.refine(({ length }) => length === 1) }),
]);
