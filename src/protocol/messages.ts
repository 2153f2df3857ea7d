import { z } from 'zod';
import { HelioError } from '../util/errors.ts';
import { exchangedSchema, gatherSchema, listensSchema, MAX_CHUNKS, offerSchema, reduceSchema } from './butterfly.ts';
import { dataOfferSchema } from './delivery.ts';
import { handInSchema } from './energy.ts';
import { gridPlanSchema, islandForecastSchema } from './forecast.ts';
import { contentSchema, MAX_BEGINNINGS } from './frame.ts';
import { HASH_PATTERN } from './hash.ts';
import { KEY_PATTERN, SIGNATURE_PATTERN } from './identity.ts';
import { MAX_INVITATION_CHARS } from './invitation.ts';
import { manifestSchema } from './manifest.ts';
import { placeSchema } from './place.ts';
import { receiptSchema } from './receipts.ts';
import {
  handedInSchema,
  MOST_REGION_MERGES,
  relayedLinkSchema,
  sumRequestSchema,
  sumSessionSchema,
  tokenSchema,
} from './relay.ts';
import {
  ANSWER_PART_BYTES,
  bytesSchema,
  MAX_COMPLETE_SITES,
  MAX_SEEDS,
  MAX_SUM_SITES,
  maskingKeySchema,
  SEED_BYTES,
  sessionSchema,
  signedWorkSchema,
  sumSchema,
  witnessSchema,
} from './secure-sum.ts';
import { standingSchema } from './standing.ts';
import { thinLinkSchema } from './thin-link.ts';

/**
 * Control messages. A field that is not known is left out, a kind that is not known is passed over: so that one side may be newer. What must not be
 * passed over is a capability (`versions.ts`), and only sent to those who have it.
 */

/** Where islands connect. */
export const RUN_PATH = '/v1/run';
/** The same of one run among several. @param run the name of its folder; undefined: the only one that is there */
export const islandPath = (run: string | undefined): string =>
  run === undefined ? RUN_PATH : `/v1/runs/${run}/island`;

/** Largest control message in bytes; tensors travel in frames. */
export const MAX_MESSAGE_BYTES = 512 * 1024;

/** Largest message of an island that was not let in yet. */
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
const beginnings = z.array(z.object({ hash, bytes: z.int().positive() })).max(MAX_BEGINNINGS);
const capabilities = z.array(z.string().max(64)).max(64);
/** Shares for one member of a committee, and the nonce and tag of their seal. */
const sealed = bytesSchema(SEED_BYTES * MAX_SEEDS + 28);

/** Counters of an island since its process began. Times are wall-clock seconds. */
const progressSchema = z.object({
  step: counter,
  tokens: counter,
  loss: finite,
  gradNorm: finite,
  /** Steps left out because their gradient was not finite. */
  skippedSteps: counter,
  tokensPerS: finite.min(0),
  computeS: seconds,
  waitS: seconds,
  exchangeS: seconds,
  evaluateS: seconds,
  cpuS: seconds,
  peakMemoryBytes: counter,
  /** Where each example is protected: ε of all that was said about any one of this island's, also before its process began. */
  epsilon: finite.min(0).exactOptional(),
});
export type Progress = z.output<typeof progressSchema>;

/** The training loss that an island tells; null where it has none yet, or does not know it and says 0. */
export const toldLoss = ({ tokens, loss }: Pick<Progress, 'tokens' | 'loss'>): number | null =>
  tokens === 0 || loss === 0 ? null : loss;

/** Of an island that has done nothing yet. */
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

/** What an island says. */
export const islandMessageSchema = z.discriminatedUnion('kind', [
  z.object({
    kind: z.literal('hello'),
    protocol: counter,
    oldest: counter,
    capabilities,
    island: name,
    /** Its public key, and the challenge signed with it (`identity.ts`). */
    key: z.string().regex(KEY_PATTERN),
    signature: z.string().regex(SIGNATURE_PATTERN),
    /** The invitation; null for an island that the run knows, and for one that asks to join. */
    invitation: z.string().max(MAX_INVITATION_CHARS).nullable(),
    software: z.string().max(64),
    threads: z.int().min(1).max(4096),
    /** What runs it: a hidden tab may keep silent for longer than a process. */
    host: z.enum(['process', 'tab', 'cluster']).catch('process'),
    /** Whether it can measure the model on held-out data. */
    evaluates: z.boolean(),
    /** Where it is, if its owner says so: for a map, and nothing else. */
    place: placeSchema.optional().catch(undefined),
    /** Where it computes, and which operators its device does not have and leaves to the processor. */
    engine: z.object({ device: z.string().max(32), onProcessor: z.array(z.string().max(64)).max(256) }),
    /** Where the run adds up updates under masks (`challenge.secure`). */
    masking: maskingKeySchema.optional(),
    /** What its owner lets it send, where that has a cap: known before the first update has shown it. */
    upBitsPerS: finite.min(0).optional(),
  }),
  /** Once it is let in: the run that it has parameters of, and where it is with each fragment; null and empty when it comes anew. The hash is of the newest. */
  z.object({
    kind: z.literal('resume'),
    run: run.nullable(),
    holds: z.array(z.object({ version: counter, newest: counter, round: counter, hash })).max(1_000),
    /** What it has of payloads that it was sent before: if they are sent again, they go on from there. */
    beginnings,
  }),
  z.object({ kind: z.literal('ready'), restored: checkpoint.nullable() }),
  /** `upBitsPerS`: as in `hello`, and now. */
  z.object({ kind: z.literal('progress'), ...progressSchema.shape, upBitsPerS: finite.min(0).optional() }),
  /** `slackMs`: how long it can train on before it holds. */
  z.object({ kind: z.literal('due'), fragment, version: counter, slackMs: finite.min(0).max(1e9) }),
  z.object({
    kind: z.literal('evaluated'),
    evaluation: counter,
    part: counter,
    lossSum: finite.min(0),
    tokens: counter,
    /** Of a classifier: examples that were right. */
    correct: counter.optional(),
  }),
  z.object({ kind: z.literal('saved'), checkpoint }),
  /** After a secure sum: the key that it has for the next. */
  z.object({ kind: z.literal('masking'), ...maskingKeySchema.shape }),
  /** Before its masked contribution, whose hash it names: what the sum's committee can take its masks off with. */
  z.object({
    kind: z.literal('shares'),
    fragment,
    session: sessionSchema,
    hash,
    commitments: bytesSchema(SEED_BYTES * MAX_SEEDS),
    sealed: z.array(sealed).max(MAX_COMPLETE_SITES),
  }),
  /** It knows of no other list, and of no other sum of the same work (`witnessText`). */
  z.object({
    kind: z.literal('witnessed'),
    fragment,
    session: sessionSchema,
    signature: z.string().regex(SIGNATURE_PATTERN),
  }),
  /** A member of the committee answers `unmask`; in parts, one after the other, where it is long. */
  z.object({
    kind: z.literal('unmasked'),
    fragment,
    session: sessionSchema,
    shares: bytesSchema(ANSWER_PART_BYTES),
  }),
  listensSchema,
  exchangedSchema,
  offerSchema,
  /** With the capability `fetch`: a payload that it lacks, by its hash. */
  z.object({ kind: z.literal('fetch'), hash }),
  /** Where it is, and why: away by its owner's rules, for example. Then `due` names the fragments of which it has steps to hand in, however few. */
  z.object({
    kind: z.literal('standing'),
    ...standingSchema.shape,
    due: z
      .array(z.object({ fragment, version: counter }))
      .max(1_000)
      .optional(),
  }),
  /** What its owner's energy books say that it has used for this run: sums, never less than before. */
  z.object({ kind: z.literal('energy'), ...handInSchema.shape }),
  /** With the capability `plan`: what it expects to have for training. */
  z.object({ kind: z.literal('forecast'), forecast: islandForecastSchema }),
  z.object({ kind: z.literal('alive') }),
  z.object({ kind: z.literal('leaving'), reason: sentence }),
  /** In place of a hello (`challenge.relays`): a relay says who it is, as an island does. */
  z.object({
    kind: z.literal('relay'),
    protocol: counter,
    oldest: counter,
    name,
    key: z.string().regex(KEY_PATTERN),
    signature: z.string().regex(SIGNATURE_PATTERN),
    invitation: z.string().max(MAX_INVITATION_CHARS),
    software: z.string().max(64),
    /** It sums fragments that have running statistics; earlier versions would read those as differences. */
    statistics: z.literal(true).optional(),
  }),
  /** A relay, on each connection that it opens for an island of its region, before anything of the island's. */
  z.object({ kind: z.literal('through'), token: tokenSchema }),
  /** On such a connection: its relay has a contribution of this island, and keeps it until it is asked for their sum. */
  z.object({ kind: z.literal('handed-in'), ...handedInSchema.shape }),
  /** On such a connection, too: what the relay has measured. */
  z.object({ kind: z.literal('relayed-link'), ...relayedLinkSchema.shape }),
  /** A relay does not have all that a sum was asked of. */
  z.object({ kind: z.literal('unsummed'), fragment, session: sumSessionSchema }),
]);
export type IslandMessage = z.output<typeof islandMessageSchema>;

/** What the coordinator says. */
export const coordinatorMessageSchema = z.discriminatedUnion('kind', [
  /** The first message on every connection: the challenge that the island signs. */
  z.object({
    kind: z.literal('challenge'),
    protocol: counter,
    /** Up to version 5 it says none, and speaks that one alone. */
    oldest: counter.optional(),
    nonce: z.string().regex(/^[A-Za-z0-9_-]{22,64}$/),
    /** The run that is hosted here; versions before 6 did not say so. */
    run: run.optional(),
    /** `external`: whoever has no model of its own ends here, before anything is sent. */
    model: z.string().max(32).optional(),
    /** Updates are added up under masks: the island says its masking key in its hello. */
    secure: z.literal(true).optional(),
    /** It knows relays; versions before did not, and took one for an island. */
    relays: z.literal(true).optional(),
  }),
  /** Where the coordinator has this island, and why: before it is let in, and when something of its work does not count. */
  z.object({ kind: z.literal('standing'), ...standingSchema.shape }),
  /** It is let in: in this version, with what both sides have. */
  z.object({
    kind: z.literal('admitted'),
    protocol: counter,
    capabilities,
    run,
    /** Seconds of silence after which either side gives the other up. */
    leaseS: finite.positive(),
  }),
  /** The answer to an island's `alive`. */
  z.object({ kind: z.literal('alive') }),
  z.object({
    kind: z.literal('welcome'),
    run,
    /** The resolved run file: read by `readJob`, as a newer coordinator may have keys that are not known here. */
    job: z.record(z.string(), z.unknown()),
    /** What is exchanged. */
    manifest: manifestSchema,
    /** Who signs receipts. */
    hostKey: z.string().regex(KEY_PATTERN),
    /** Where this island's data are; what the run file names lies on the host's disk alone. */
    data: dataOfferSchema,
    shard: z.object({ index: counter, count: z.int().min(1) }),
    /** Fragments that are sent next, whole; with the others the island goes on from where it is. */
    fragments: z.array(fragment).max(1_000),
    /** Its work is computed again now and then: it says what each round began with (`work.ts`). */
    checked: z.literal(true).optional(),
    /** A checkpoint to restore, when the run itself was resumed from one. */
    restore: checkpoint.nullable(),
    /** What came of the island's own transfers: one that is asked for again goes on from there. */
    beginnings,
  }),
  z.object({ kind: z.literal('start') }),
  /** Comes before a transfer of that version of the fragment, and is this island's alone. */
  z.object({
    kind: z.literal('place'),
    fragment,
    version: counter,
    /** Inner steps from receiving it until the island reports the fragment due. */
    stepsUntilDue: counter,
    /** The newest round of this island's work on the fragment that the coordinator has merged, or has for its next merge. */
    round: counter,
  }),
  /** To a checked island: the moments that a round of its work began with, by their hash. They come as a transfer. */
  z.object({ kind: z.literal('show-moments'), hash }),
  /** The answer to a `fetch` of what is not here (any more). */
  z.object({ kind: z.literal('missing'), hash }),
  /** To a relay: what it shows on the connections that it opens for its islands. */
  z.object({ kind: z.literal('relaying'), token: tokenSchema }),
  /** Relay → island with the capability `regional`: how often its region averages in a round, the merge at its end included. */
  z.object({ kind: z.literal('region'), merges: z.int().min(1).max(MOST_REGION_MERGES) }),
  /** In place of a transfer, to an island behind a relay: the relay has the payload, or fetches it, and sends it to the island. */
  z.object({ kind: z.literal('payload'), content: contentSchema, hash }),
  /** To a relay: the average of these contributions, each with its weight. */
  z.object({ kind: z.literal('sum'), ...sumRequestSchema.shape }),
  /** What was merged of its work, signed by the host; to islands with the capability `receipts`. */
  z.object({
    kind: z.literal('receipt'),
    receipt: receiptSchema,
    signature: z.string().regex(SIGNATURE_PATTERN),
  }),
  /** To islands with the capability `plan`: when it should take power from the grid; null: by its owner's rules alone. */
  z.object({ kind: z.literal('plan'), plan: gridPlanSchema.nullable() }),
  /** The host pauses the run, and will end the connection: no step more until `start` comes on another. */
  z.object({ kind: z.literal('paused') }),
  /** Others train this round: it holds until `start`, and begins with the newest model that it was sent. */
  z.object({ kind: z.literal('wait') }),
  /**
   * With `sum` it hands in under masks, and is asked with these sites. With `direct` it may offer: so many islands exchange directly. With `thin` its link cannot
   * do as the others' do.
   */
  z.object({
    kind: z.literal('pull'),
    fragment,
    version: counter,
    sum: sumSchema.optional(),
    direct: z.int().min(2).max(MAX_CHUNKS).optional(),
    thin: thinLinkSchema.optional(),
  }),
  reduceSchema,
  gatherSchema,
  /** To all sites of a sum of which only some hold shares: whose updates are to be added up, signed by the host (`unmaskText`). */
  z.object({
    kind: z.literal('witness'),
    fragment,
    session: sessionSchema,
    contributors: z.array(z.object({ site: counter, round: counter })).max(MAX_SUM_SITES),
    signature: z.string().regex(SIGNATURE_PATTERN),
  }),
  /** To a member of a sum's committee: the same list, and what each has sealed for it and signed of its work. */
  z.object({
    kind: z.literal('unmask'),
    fragment,
    session: sessionSchema,
    contributors: z
      .array(z.object({ site: counter, round: counter, sealed, work: signedWorkSchema }))
      .max(MAX_SUM_SITES),
    signature: z.string().regex(SIGNATURE_PATTERN),
    /** Where only some hold shares. */
    witnesses: z.array(witnessSchema).max(MAX_SUM_SITES).optional(),
  }),
  z.object({
    kind: z.literal('evaluate'),
    evaluation: counter,
    parts: z.array(counter).max(1_000),
    of: z.int().min(1),
  }),
  z.object({ kind: z.literal('checkpoint'), checkpoint }),
  z.object({ kind: z.literal('stop'), reason: z.enum(['finished', 'interrupted', 'failed']) }),
  /** The last message on a connection. With `retryAfterS` it is not final: the island may come again then. */
  z.object({
    kind: z.literal('refused'),
    code: z.string().max(16),
    what: sentence,
    remedy: sentence,
    retryAfterS: finite.min(0).optional(),
  }),
]);
export type CoordinatorMessage = z.output<typeof coordinatorMessageSchema>;

/** Longest message of a coordinator: its welcome names every tensor of the model. */
export const MAX_WELCOME_BYTES = 16 * 1024 * 1024;

/**
 * Parses one control message; undefined for a kind that is not known.
 *
 * @throws HelioError HELIO-4004 when it is too large, no JSON or not of the schema
 */
export function parseMessage<S extends z.ZodType>(
  schema: S,
  data: string,
  mostBytes = MAX_MESSAGE_BYTES,
): z.output<S> | undefined {
  const malformed = (detail: string) =>
    new HelioError(
      'HELIO-4004',
      `A control message is malformed: ${detail}.`,
      'The connection is closed; the island connects again by itself.',
    );
  if (data.length > mostBytes) throw malformed(`${data.length} bytes, more than ${mostBytes}`);
  let json: unknown;
  try {
    json = JSON.parse(data);
  } catch {
    throw malformed('it is not JSON');
  }
  const result = schema.safeParse(json);
  if (result.success) return result.data;
  const [issue] = result.error.issues;
  if (issue!.code === 'invalid_union' && issue!.path.length === 1 && issue!.path[0] === 'kind' && isKind(json))
    return undefined;
  throw malformed(`${issue!.path.join('.') || 'its form'}: ${issue!.message}`);
}

/** Whether it is a message, of whatever kind. */
const isKind = (json: unknown): boolean => {
  const { kind } = json as { readonly kind?: unknown };
  return typeof kind === 'string' && /^[a-z][a-z0-9-]{0,31}$/.test(kind);
};
