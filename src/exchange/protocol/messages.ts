import { z } from 'zod';
import { FIRST_ISSUE } from '../../util/bounded-json.ts';
import { HelioError } from '../../util/errors.ts';
import { baseOfferSchema } from './base-offer.ts';
import { baseStorageSchema } from './base-storage.ts';
import { exchangedSchema, gatherSchema, listensSchema, MAX_CHUNKS, offerSchema, reduceSchema } from './butterfly.ts';
import { dataOfferSchema } from './delivery.ts';
import { energyReportSchema, unreportedEnergySchema } from './energy.ts';
import { engineReportSchema } from './engine-report.ts';
import { gridPlanSchema, islandForecastSchema } from './forecast.ts';
import { contentSchema, MAX_PARTIAL_TRANSFERS } from './frame.ts';
import { handOverCoordinatorSchemas, handOverIslandSchemas } from './hand-over.ts';
import { HASH_PATTERN } from './hash.ts';
import { KEY_PATTERN, SIGNATURE_PATTERN } from './identity.ts';
import { MAX_INVITATION_CHARS } from './invitation.ts';
import { islandLocationSchema } from './location.ts';
import { manifestSchema } from './manifest.ts';
import { publicProfileSchema } from './public-profile.ts';
import { rangesSchema } from './ranges.ts';
import { receiptSchema } from './receipts.ts';
import {
  MAX_REGION_MERGES,
  relayedLinkSchema,
  relayedUpdateSchema,
  sumRequestSchema,
  sumSessionSchema,
  tokenSchema,
} from './relay.ts';
import {
  rlBatchSchema,
  rlPromptsSchema,
  rlRequestSchema,
  rlRolloutsSchema,
  rlVerdictsSchema,
  roleSchema,
} from './rl.ts';
import {
  ANSWER_PART_BYTES,
  bytesSchema,
  MAX_COMPLETE_SITES,
  MAX_SEEDS,
  MAX_SUM_SITES,
  maskingKeySchema,
  SEED_BYTES,
  scoreSumSchema,
  sessionSchema,
  signedWorkSchema,
  sumSchema,
  witnessSchema,
} from './secure-sum.ts';
import { siteMetricsSchema } from './site-metrics.ts';
import { sliceCoordinatorSchemas, sliceIslandSchemas } from './slices.ts';
import { slowLinkSettingsSchema } from './slow-link.ts';
import { explainedStatusSchema } from './status.ts';
import { challengesSchema, stepChecksIslandSchemas } from './step-checks.ts';

/**
 * Control messages. For forward compatibility, unknown fields and unknown kinds are ignored. A message that must not be
 * ignored needs a capability (`versions.ts`) and is sent only to peers that have it.
 */

export const RUN_PATH = '/v1/run';
/** The WebSocket path of a run, by its folder name. Undefined selects the host's only run. */
export const islandPath = (run: string | undefined): string =>
  run === undefined ? RUN_PATH : `/v1/runs/${run}/island`;

/** Maximum size of a control message. Tensors are sent in binary frames. */
export const MAX_MESSAGE_BYTES = 512 * 1024;

/** Maximum message size before an island is admitted. */
export const MAX_HELLO_BYTES = 16 * 1024;

const name = z.string().regex(/^[a-z0-9][a-z0-9-]{0,62}$/);
const checkpoint = z.string().regex(/^[a-z0-9-]{1,64}$/);
const counter = z.int().min(0);
const fragment = z.int().min(0).max(999);
const finite = z.number();
/** Bounded, so that sums are finite. */
const seconds = z.number().min(0).max(1e12);
const sentence = z.string().max(2_000);
const run = z.string().regex(/^[A-Za-z0-9._-]{1,80}$/);

const hash = z.string().regex(HASH_PATTERN);
const beginnings = z.array(z.object({ hash, bytes: z.int().positive() })).max(MAX_PARTIAL_TRANSFERS);
const capabilities = z.array(z.string().max(64)).max(64);
/** Encrypted secret shares for one committee member, plus nonce and authentication tag. */
const sealed = bytesSchema(SEED_BYTES * MAX_SEEDS + 28);

/** An island's counters since its process started. Times are wall-clock seconds. */
const progressSchema = z.object({
  step: counter,
  tokens: counter,
  loss: finite,
  gradNorm: finite,
  /** The learning rate of the latest step. Absent from earlier versions. */
  learningRate: finite.min(0).exactOptional(),
  /** Steps skipped because of a non-finite gradient. */
  skippedSteps: counter,
  tokensPerS: finite.min(0),
  computeS: seconds,
  waitS: seconds,
  exchangeS: seconds,
  evaluateS: seconds,
  cpuS: seconds,
  peakMemoryBytes: counter,
  /** With DP-SGD: the privacy budget ε spent per example, including earlier processes of this island. */
  epsilon: finite.min(0).exactOptional(),
  /** The energy in the island's current energy log, including what it has not yet reported by source. */
  loggedWh: finite.min(0).exactOptional(),
  unreported: unreportedEnergySchema.exactOptional(),
});
export type Progress = z.output<typeof progressSchema>;

/** The reported training loss; null if the island has not trained yet, or reports 0 for "unknown". */
export const reportedLoss = ({ tokens, loss }: Pick<Progress, 'tokens' | 'loss'>): number | null =>
  tokens === 0 || loss === 0 ? null : loss;

export const NO_PROGRESS: Progress = {
  step: 0,
  tokens: 0,
  loss: 0,
  gradNorm: 0,
  skippedSteps: 0,
  tokensPerS: 0,
  computeS: 0,
  waitS: 0,
  exchangeS: 0,
  evaluateS: 0,
  cpuS: 0,
  peakMemoryBytes: 0,
};

export const islandMessageSchema = z.discriminatedUnion('kind', [
  z.object({
    kind: z.literal('hello'),
    protocol: counter,
    oldest: counter,
    capabilities,
    island: name,
    /** The island's public key and its signature of the challenge (`identity.ts`). */
    key: z.string().regex(KEY_PATTERN),
    signature: z.string().regex(SIGNATURE_PATTERN),
    /** Null for a returning island, and for one that asks the host for approval. */
    invitation: z.string().max(MAX_INVITATION_CHARS).nullable(),
    software: z.string().max(64),
    threads: z.int().min(1).max(4096),
    /** The island's platform. A hidden browser tab gets a longer heartbeat timeout than a process. */
    host: z.enum(['process', 'tab', 'cluster']).catch('process'),
    /** Whether the island can run validation. */
    evaluates: z.boolean(),
    /** The island's location, if its owner shares it. Used only for the map. */
    place: islandLocationSchema.optional().catch(undefined),
    /** The owner's consent to be named on the run's public page. Each hello replaces the last one's. */
    publicProfile: publicProfileSchema.optional().catch(undefined),
    /** The compute device, and the operators that fall back to the CPU. */
    engine: z.object({ device: z.string().max(32), onProcessor: z.array(z.string().max(64)).max(256) }),
    /** Present if the run uses secure aggregation (`challenge.secure`). */
    masking: maskingKeySchema.optional(),
    /** The owner's upload bandwidth cap, if any, so that it is known before the first upload. */
    upBitsPerS: finite.min(0).optional(),
    /** The role that the island wants in a reinforcement learning run. Without it, the host chooses. */
    role: roleSchema.optional().catch(undefined),
  }),
  /**
   * Sent after admission: the run whose parameters the island holds, and its state for each fragment (`hash` is that of
   * version `newest`). Null and empty for a new island.
   */
  z.object({
    kind: z.literal('resume'),
    run: run.nullable(),
    holds: z.array(z.object({ version: counter, newest: counter, round: counter, hash })).max(1_000),
    /** Partly downloaded payloads, which the coordinator can resume. */
    beginnings,
  }),
  /** `engine` is used only for display. */
  z.object({
    kind: z.literal('ready'),
    restored: checkpoint.nullable(),
    /** The island's number of training examples, if the run has `outer.weightByExamples`. */
    examples: counter.min(1).optional(),
    /** With site-level DP and sampling: the rounds of this run that the site's data were in under other keys. */
    otherKeyRounds: counter.max(1e9).optional(),
    engine: engineReportSchema.optional().catch(undefined),
  }),
  /** `upBitsPerS`: the current upload cap, as in `hello`. */
  z.object({ kind: z.literal('progress'), ...progressSchema.shape, upBitsPerS: finite.min(0).optional() }),
  /** A fragment is ready to merge. `slackMs`: how long the island can keep training before it blocks. */
  z.object({ kind: z.literal('due'), fragment, version: counter, slackMs: finite.min(0).max(1e9) }),
  z.object({
    kind: z.literal('evaluated'),
    evaluation: counter,
    part: counter,
    lossSum: finite.min(0),
    tokens: counter,
    /** For a classifier: the number of correct predictions. */
    correct: counter.optional(),
    /** A federation site's totals, if `evaluate` asked for them. */
    metrics: siteMetricsSchema.optional().catch(undefined),
    /** With LoRA: how the island holds the frozen base. */
    base: baseStorageSchema.optional().catch(undefined),
    /** The site's part of the `sum` of `evaluate`. The other fields then have no result. */
    masked: z.base64url().optional(),
  }),
  z.object({ kind: z.literal('saved'), checkpoint }),
  /** After a secure aggregation round: the island's new public key for the next round's masks. */
  z.object({ kind: z.literal('masking'), ...maskingKeySchema.shape }),
  /** Precedes the masked update with this hash: the secret shares with which the committee removes its masks. */
  z.object({
    kind: z.literal('shares'),
    fragment,
    session: sessionSchema,
    hash,
    commitments: bytesSchema(SEED_BYTES * MAX_SEEDS),
    sealed: z.array(sealed).max(MAX_COMPLETE_SITES),
  }),
  /** Secure aggregation: the island confirms it saw no other contributor list or sum for its update (`witnessText`). */
  z.object({
    kind: z.literal('witnessed'),
    fragment,
    session: sessionSchema,
    signature: z.string().regex(SIGNATURE_PATTERN),
  }),
  /** Secure aggregation: a committee member's secret shares. A long reply is split into several messages. */
  z.object({
    kind: z.literal('unmasked'),
    fragment,
    session: sessionSchema,
    shares: bytesSchema(ANSWER_PART_BYTES),
  }),
  listensSchema,
  exchangedSchema,
  offerSchema,
  rlRequestSchema,
  rlRolloutsSchema,
  rlVerdictsSchema,
  ...handOverIslandSchemas,
  ...stepChecksIslandSchemas,
  ...sliceIslandSchemas,
  /** Sent every second while the island prepares a requested update, so that the merge waits for it. */
  z.object({ kind: z.literal('encoding'), fragment }),
  /** Requests a payload by hash (capability `fetch`). */
  z.object({ kind: z.literal('fetch'), hash }),
  /**
   * The island's status and its reason, such as a pause by the owner's policy. `due` then lists the fragments with
   * unmerged steps to upload, however few.
   */
  z.object({
    kind: z.literal('standing'),
    ...explainedStatusSchema.shape,
    due: z
      .array(z.object({ fragment, version: counter }))
      .max(1_000)
      .optional(),
  }),
  /** Cumulative energy totals for this run. */
  z.object({ kind: z.literal('energy'), ...energyReportSchema.shape }),
  /** The island's forecast of available power (capability `plan`). */
  z.object({ kind: z.literal('forecast'), forecast: islandForecastSchema }),
  z.object({ kind: z.literal('alive') }),
  z.object({ kind: z.literal('leaving'), reason: sentence }),
  /** A relay's replacement for `hello` (`challenge.relays`). It authenticates as an island does. */
  z.object({
    kind: z.literal('relay'),
    protocol: counter,
    oldest: counter,
    name,
    key: z.string().regex(KEY_PATTERN),
    signature: z.string().regex(SIGNATURE_PATTERN),
    invitation: z.string().max(MAX_INVITATION_CHARS),
    software: z.string().max(64),
    /** The relay can average fragments with running statistics; earlier versions would treat those as deltas. */
    statistics: z.literal(true).optional(),
  }),
  /** The first message on each connection that a relay opens on behalf of an island. */
  z.object({ kind: z.literal('through'), token: tokenSchema }),
  /** On a relayed connection: the relay holds this island's update until the coordinator requests the average. */
  z.object({ kind: z.literal('handed-in'), ...relayedUpdateSchema.shape }),
  /** On a relayed connection: the relay's measurements of the island's link. */
  z.object({ kind: z.literal('relayed-link'), ...relayedLinkSchema.shape }),
  /** The relay cannot compute a requested average, because it lacks some of the islands' updates. */
  z.object({ kind: z.literal('unsummed'), fragment, session: sumSessionSchema }),
]);
export type IslandMessage = z.output<typeof islandMessageSchema>;

export const coordinatorMessageSchema = z.discriminatedUnion('kind', [
  /** The first message on every connection: the challenge that the island signs. */
  z.object({
    kind: z.literal('challenge'),
    protocol: counter,
    /** Absent up to protocol version 5, where `protocol` is the only supported version. */
    oldest: counter.optional(),
    nonce: z.string().regex(/^[A-Za-z0-9_-]{22,64}$/),
    /** The run's id. Absent before protocol version 6. */
    run: run.optional(),
    /** The model architecture. With `external`, built-in islands disconnect here. */
    model: z.string().max(32).optional(),
    /** The run uses secure aggregation, so `hello` must include a masking key. */
    secure: z.literal(true).optional(),
    /** The coordinator supports relays. Earlier versions would mistake a relay for an island. */
    relays: z.literal(true).optional(),
  }),
  /** The island's status as the coordinator sees it. Sent before admission, and when an update is excluded. */
  z.object({ kind: z.literal('standing'), ...explainedStatusSchema.shape }),
  /** The island is admitted, with the negotiated protocol version and capabilities. */
  z.object({
    kind: z.literal('admitted'),
    protocol: counter,
    capabilities,
    run,
    /** Heartbeat timeout in seconds, for both sides. */
    leaseS: finite.positive(),
    /**
     * A preview of `welcome`, for a run with a base model (capability `preview`). No download starts before `resume`.
     */
    preview: z
      .object({
        job: z.record(z.string(), z.unknown()),
        role: roleSchema.optional(),
        base: baseOfferSchema.optional().catch(undefined),
      })
      .optional(),
  }),
  /** Reply to an island's heartbeat. */
  z.object({ kind: z.literal('alive') }),
  z.object({
    kind: z.literal('welcome'),
    run,
    /** The resolved run file. `readJob` parses it, because a newer coordinator may send unknown keys. */
    job: z.record(z.string(), z.unknown()),
    /** The tensors to exchange. */
    manifest: manifestSchema,
    /** The public key that signs receipts. */
    hostKey: z.string().regex(KEY_PATTERN),
    /** How the island gets its data. The paths in the run file are local to the host. */
    data: dataOfferSchema,
    shard: z.object({ index: counter, count: z.int().min(1) }),
    /** The model fragments that the host now sends in full. The island keeps its own copy of the others. */
    fragments: z.array(fragment).max(1_000),
    /** The island commits to each step (`step-checks.ts`). */
    commits: z.literal(true).optional(),
    /** The run rolls back after a loss spike, so an island whose loss is not finite should leave and then rejoin. */
    rollsBack: z.literal(true).optional(),
    /** The island's role in a reinforcement learning run. */
    role: roleSchema.optional(),
    /** The checkpoint to restore, if the run was resumed from one. */
    restore: checkpoint.nullable(),
    /** Partly uploaded payloads, which the island can resume. */
    beginnings,
    /** The same for sliced uploads, by name. */
    uploads: z.array(z.string().max(32)).max(1_000).optional(),
  }),
  z.object({ kind: z.literal('start') }),
  /** Precedes the transfer of this fragment version, with the fields that are specific to this island. */
  z.object({
    kind: z.literal('place'),
    fragment,
    version: counter,
    /** Inner steps that the island trains after receiving this version, before it reports being ready to merge. */
    stepsUntilDue: counter,
    /** The island's newest round on this fragment that the coordinator has merged or holds for the next merge. */
    round: counter,
    /** Inner steps that the island may train past `stepsUntilDue`, and keep on top of the next merge. */
    overlapSteps: counter.exactOptional(),
    /** Steps by which the island reads its data ahead of the run's step, or behind it, since it takes more or fewer. */
    dataLead: z.int().exactOptional(),
    /** Instead of `dataLead` (capability `ranges`): the round's batches, then some of the next round's. */
    ranges: rangesSchema.exactOptional(),
    /** Steps of the learning rate schedule per step of this island, if not 1. */
    scheduleStride: z.number().positive().exactOptional(),
    /** Multiplies the learning rate of the round's steps, if not 1. */
    rateFactor: z.number().positive().exactOptional(),
    /** The share of its overlapped progress that the island keeps on top of this version, in place of the run's. */
    overlapScale: z.number().positive().max(1).exactOptional(),
  }),
  /** Replaces those fields of `place` for the version that the island trains from (capability `ranges`). */
  z.object({
    kind: z.literal('lease'),
    version: counter,
    stepsUntilDue: counter,
    ranges: rangesSchema,
    overlapSteps: counter.exactOptional(),
    scheduleStride: z.number().positive().exactOptional(),
    rateFactor: z.number().positive().exactOptional(),
  }),
  /** Reply to a `fetch` of a payload that the coordinator does not have. */
  z.object({ kind: z.literal('missing'), hash }),
  /** To a relay: the token for the connections that it opens on behalf of its islands. */
  z.object({ kind: z.literal('relaying'), token: tokenSchema }),
  /** Relay → island (capability `regional`): regional averages per round, including the final global merge. */
  z.object({ kind: z.literal('region'), merges: z.int().min(1).max(MAX_REGION_MERGES) }),
  /** Replaces a transfer to an island behind a relay. The relay sends it from its cache, or fetches it first. */
  z.object({ kind: z.literal('payload'), content: contentSchema, hash }),
  /** To a relay: requests the weighted average of these updates. */
  z.object({ kind: z.literal('sum'), ...sumRequestSchema.shape }),
  /** The host's signed receipt for merged work (capability `receipts`). */
  z.object({
    kind: z.literal('receipt'),
    receipt: receiptSchema,
    signature: z.string().regex(SIGNATURE_PATTERN),
  }),
  /** When the island should use grid power (capability `plan`). Null: only its owner's policy applies. */
  z.object({ kind: z.literal('plan'), plan: gridPlanSchema.nullable() }),
  /** The run is paused and the connection will close. The island stops until it gets `start` on a new connection. */
  z.object({ kind: z.literal('paused') }),
  /** The island is on standby, or not sampled for this round. It waits for `start`, then trains from the newest model. */
  z.object({ kind: z.literal('wait') }),
  /**
   * Requests an update. `sum`: mask it for secure aggregation with these sites. `direct`: it may be offered to an
   * all-reduce of this many islands. `thin`: use these slow-link settings.
   */
  z.object({
    kind: z.literal('pull'),
    fragment,
    version: counter,
    sum: sumSchema.optional(),
    direct: z.int().min(2).max(MAX_CHUNKS).optional(),
    thin: slowLinkSettingsSchema.optional(),
    /** Steps that an island may take during this merge, if its round is complete and has no overlap yet. */
    overlapSteps: counter.exactOptional(),
  }),
  reduceSchema,
  gatherSchema,
  rlPromptsSchema,
  rlBatchSchema,
  ...handOverCoordinatorSchemas,
  ...sliceCoordinatorSchemas,
  challengesSchema,
  /** To all sites of a secure sum with a committee: the contributor list, signed by the host (`unmaskText`). */
  z.object({
    kind: z.literal('witness'),
    fragment,
    session: sessionSchema,
    contributors: z.array(z.object({ site: counter, round: counter })).max(MAX_SUM_SITES),
    signature: z.string().regex(SIGNATURE_PATTERN),
  }),
  /** To a committee member: the contributor list, with each contributor's encrypted shares and signed work. */
  z.object({
    kind: z.literal('unmask'),
    fragment,
    session: sessionSchema,
    contributors: z
      .array(z.object({ site: counter, round: counter, sealed, work: signedWorkSchema }))
      .max(MAX_SUM_SITES),
    signature: z.string().regex(SIGNATURE_PATTERN),
    /** Confirmations of the contributor list by other sites; present if only some sites hold secret shares. */
    witnesses: z.array(witnessSchema).max(MAX_SUM_SITES).optional(),
  }),
  z.object({
    kind: z.literal('evaluate'),
    evaluation: counter,
    parts: z.array(counter).max(1_000),
    of: z.int().min(1),
    /** Asks a federation site for `metrics` in its answer. */
    metrics: z.boolean().optional(),
    sum: scoreSumSchema.optional(),
  }),
  z.object({ kind: z.literal('checkpoint'), checkpoint }),
  z.object({ kind: z.literal('stop'), reason: z.enum(['finished', 'interrupted', 'failed']) }),
  /** The last message on a connection. With `retryAfterS`, the island may retry after that delay. */
  z.object({
    kind: z.literal('refused'),
    code: z.string().max(16),
    what: sentence,
    remedy: sentence,
    retryAfterS: finite.min(0).optional(),
  }),
]);
export type CoordinatorMessage = z.output<typeof coordinatorMessageSchema>;

/** Maximum size of a coordinator message. `welcome` lists every tensor of the model. */
export const MAX_WELCOME_BYTES = 16 * 1024 * 1024;

/** Undefined for an unknown kind. Throws HELIO-4004 if the message is too large, not JSON, or against the schema. */
export function parseMessage<S extends z.ZodType>(
  schema: S,
  data: string,
  maxBytes = MAX_MESSAGE_BYTES,
): z.output<S> | undefined {
  const malformed = (detail: string) =>
    new HelioError(
      'HELIO-4004',
      `A control message is malformed: ${detail}.`,
      'The connection is closed; the island reconnects automatically.',
    );
  if (data.length > maxBytes) throw malformed(`${data.length} bytes, more than ${maxBytes}`);
  let json: unknown;
  try {
    json = JSON.parse(data);
  } catch {
    throw malformed('it is not JSON');
  }
  const result = schema.safeParse(json, FIRST_ISSUE);
  if (result.success) return result.data;
  const [issue] = result.error.issues;
  if (issue!.code === 'invalid_union' && issue!.path.length === 1 && issue!.path[0] === 'kind' && hasKind(json))
    return undefined;
  throw malformed(`${issue!.path.join('.') || 'message'}: ${issue!.message}`);
}

/** Whether the value has a well-formed `kind`, known or not. */
const hasKind = (json: unknown): boolean => {
  const { kind } = json as { readonly kind?: unknown };
  return typeof kind === 'string' && /^[a-z][a-z0-9-]{0,31}$/.test(kind);
};
