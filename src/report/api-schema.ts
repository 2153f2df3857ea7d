import { z } from 'zod';
import { islandShareSchema, runEnergySchema } from '../coordinator/run-energy.ts';
import { siteQualitySchema } from '../coordinator/site-quality.ts';
import { PLAIN_MODES, type PlainMode } from '../energy/site/mode.ts';
import { linkQualitySchema } from '../protocol/link-quality.ts';
import { placeSchema } from '../protocol/place.ts';
import { standingSchema } from '../protocol/standing.ts';
import { simulationSchema } from './simulation.ts';

/**
 * What a host answers: the one declaration of the dashboard's types, of the answers' validation and of /v1/openapi.json. Runs that are under way and runs
 * that are over are told alike. Times are seconds since 1970, energies Wh, emissions gCO2e; null is "nobody knows", never zero.
 */

const count = z.int().min(0);
const amount = z.number();
const known = amount.nullable();
/** What a model is shown one of at a time, and what every `tokens` here counts. */
const unit = z.enum(['tokens', 'examples']);

/** What somebody may do. Each may what those before it may; an owner may steer his island, and see the run. */
export const ROLES = ['viewer', 'owner', 'operator'] as const;
export const roleSchema = z.enum(ROLES);
export type Role = z.output<typeof roleSchema>;

/** GET /v1/session: who is asking. */
export const sessionSchema = z.object({
  role: roleSchema,
  /** Only this run; null for all. */
  run: z.string().nullable(),
  /** Of an owner. */
  island: z.string().nullable(),
  /** What his token is for. */
  name: z.string(),
  version: z.string(),
  /** Whether this host has a market, under /v1/market. */
  hasMarket: z.boolean(),
});
export type Session = z.output<typeof sessionSchema>;
/** POST /v1/session: the CODE of a link `…/#open=CODE`, which works once. It becomes a cookie. DELETE signs out. */
export const openSchema = z.strictObject({ code: z.string().max(200) });

/** POST /v1/links: a link that opens another browser, once, within the hour. */
export const linkTermsSchema = z.strictObject({
  role: roleSchema,
  run: z.string().max(100).nullable().default(null),
  island: z.string().max(100).nullable().default(null),
});
export const linkSchema = z.object({ link: z.string() });

/**
 * `gathering`, `measuring`, `training`, `paused` and `concluding` are the coordinator's phases. A run that is `suspended` was paused by an operator, or its host
 * ended: it goes on when somebody resumes it.
 */
export const RUN_STATES = [
  'preparing',
  'gathering',
  'measuring',
  'training',
  'paused',
  'concluding',
  'suspended',
  'finished',
  'interrupted',
  'failed',
] as const;

/** A line of GET /v1/runs, the newest first. `latest` names the newest in every path. */
export const runLineSchema = z.object({
  /** The name of its folder, and in paths. */
  run: z.string(),
  state: z.enum(RUN_STATES),
  /** Why it is in that state, what comes next, and the command that helps. */
  standing: standingSchema,
  startedAtS: known,
  /** Of a run that nobody hosts any more. */
  endedAtS: known,
  runStep: count,
  steps: count,
  unit,
  islands: z.object({ training: count, away: count, joining: count, gone: count }),
  validationLoss: known,
  /** Mean of what its islands say of their newest batches. */
  trainingLoss: known,
  tokens: count,
  tokensPerS: known,
  energyWh: known,
  gCO2e: known,
  /** The newest forty validation losses, for a sparkline. */
  losses: z.array(amount),
  /** Set if energy and emissions come from a simulation; null for a real run. Hosts of earlier versions omit it. */
  simulation: simulationSchema.nullish(),
});
export type RunLine = z.output<typeof runLineSchema>;

/** GET /v1/runs/{run}: all that its page shows at a glance. */
export const runSchema = runLineSchema.extend({
  /** One sentence: what it does, whether that is good, and what comes next. */
  sentence: z.string(),
  /** Whether its losses are nats a token: of those there is a perplexity. */
  hasPerplexity: z.boolean(),
  parameters: count,
  model: z.string(),
  strategy: z.string(),
  wallS: amount,
  merges: count,
  /** At which step islands are merged next, and a curve by steps goes on; null where none will be. */
  nextMergeStep: known,
  perplexity: known,
  accuracy: known,
  /** When it will end, by its pace of the last minutes. */
  endsAtS: known,
  bytes: z.object({
    sentPerIsland: amount,
    /** What data-parallel training would have sent for the same steps. */
    dataParallelPerIsland: amount,
  }),
  energy: runEnergySchema.nullable(),
  /** Emissions of the same energy bought entirely from the grid (not of the same homes always on); null without energy logs. */
  alwaysOnG: known,
  joinRequests: z.array(z.object({ island: z.string(), key: z.string(), address: z.string() })),
  /** A link that an island joins with; null for who may not invite, and of a run that is over. */
  invitation: z.string().nullable(),
  /** Where its host listens to its own machine alone, so that no other can use an invitation: the command that changes it. */
  onlyHere: z.string().nullable(),
  /** What whoever asks may do now. */
  may: z.array(z.enum(['stop', 'pause', 'resume', 'remove', 'admit', 'invite'])),
});
export type Run = z.output<typeof runSchema>;

/** POST /v1/runs/{run}/commands: what is done to a run, or to one of its islands. */
const mode = z.enum(Object.keys(PLAIN_MODES) as [PlainMode, ...PlainMode[]]);
const island = z.string().regex(/^[a-z0-9][a-z0-9-]{0,62}$/, 'is no name of an island');
export const commandSchema = z.discriminatedUnion('kind', [
  /** Concludes it, with a checkpoint and a report. */
  z.strictObject({ kind: z.literal('stop') }),
  /** Nobody trains until it is resumed; its islands stay. */
  z.strictObject({ kind: z.literal('pause') }),
  z.strictObject({ kind: z.literal('resume') }),
  /** Deletes its folder; only of a run that nobody hosts. */
  z.strictObject({ kind: z.literal('remove') }),
  /** `key`: the beginning of it, where several ask under that name. */
  z.strictObject({ kind: z.literal('admit'), island, letIn: z.boolean(), key: z.string().max(43).optional() }),
  /** What its owner says by hand, as `heliotrope pause`, `resume` and `drain`: of an island that lives by the home of the host's own machine. */
  z.strictObject({ kind: z.literal('island'), island, what: z.enum(['pause', 'resume', 'drain']) }),
  /** The same for its site file, as `heliotrope provide --mode`. */
  z.strictObject({ kind: z.literal('mode'), island, mode: z.enum([...mode.options, 'sun', 'sun-and-battery']) }),
]);
export type RunCommand = z.output<typeof commandSchema>;

/** POST /v1/runs: a run file, for a host that takes runs. Answered when islands may come. */
export const submissionSchema = z.strictObject({
  /** YAML. */
  file: z.string().min(1).max(200_000),
  /** Of the run, where the file names none. */
  name: z.string().regex(/^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/),
  /** Where its relative paths start on the host's disk; left out, in each of the folders that the host opened. */
  from: z.string().min(1).max(4_096).optional(),
});
export const submittedSchema = z.object({ run: z.string(), invitation: z.string() });

/** POST /v1/runs/{run}/invitations */
export const invitationTermsSchema = z.strictObject({
  uses: z.int().min(1).max(1_000_000).default(1),
  expiresS: z.int().min(60).max(31_536_000).default(86_400),
});

export const islandSchema = z.object({
  island: z.string(),
  status: z.enum(['joining', 'training', 'away', 'gone']),
  standing: standingSchema,
  /** What runs it, where it computes, with how many threads, and the relay that it comes through. */
  machine: z.object({ host: z.string(), device: z.string(), threads: count, relay: z.string().optional() }).nullable(),
  place: placeSchema.nullable(),
  step: count,
  tokens: count,
  tokensPerS: known,
  /** Of all tokens that were merged. */
  share: amount,
  sentBytes: amount,
  receivedBytes: amount,
  /** What its link carries, while it is connected. */
  link: linkQualitySchema.optional(),
  /** Where its time went, in seconds since it came. */
  timeS: z.object({ compute: amount, exchange: amount, wait: amount, evaluate: amount }),
  energy: islandShareSchema,
});
export type IslandView = z.output<typeof islandSchema>;

/** GET /v1/runs/{run}/islands?search=&status=&sort=&descending=&from=&most= */
export const islandsSchema = z.object({ total: count, islands: z.array(islandSchema) });
export type Islands = z.output<typeof islandsSchema>;
export const ISLAND_SORTS = ['island', 'status', 'tokens', 'tokensPerS', 'energy'] as const;

/**
 * GET /v1/runs/{run}/sites: how good the model is at each site, where each measures it on examples of its own. The host sees all, the owner of an island his own, and
 * others none.
 */
export const siteSchema = siteQualitySchema.extend({ island: z.string() });
export const sitesSchema = z.array(siteSchema);
export type Site = z.output<typeof siteSchema>;

/** GET /v1/runs/{run}/places: for the map, all islands whose owners say where they are; columns, as there may be ten thousand. */
export const placesSchema = z.object({
  /** The moment for which day and night are drawn: now, or when the run ended; of simulated homes by their clock. */
  atS: amount,
  island: z.array(z.string()),
  status: z.array(z.enum(['joining', 'training', 'away', 'gone'])),
  latitudeDeg: z.array(amount),
  longitudeDeg: z.array(amount),
  /** Islands that do not say. */
  elsewhere: count,
});
export type Places = z.output<typeof placesSchema>;

/** GET /v1/runs/{run}/replay: when islands came, trained, rested and went, the oldest first, for a map that shows it again; columns. Times are those of `places`. */
export const replaySchema = z.object({
  fromS: amount,
  toS: amount,
  islands: z.array(z.string()),
  atS: z.array(amount),
  /** Its place in `islands`. */
  island: z.array(count),
  status: placesSchema.shape.status,
});
export type Replay = z.output<typeof replaySchema>;

/** GET /v1/runs/{run}/islands/{island}: a quarter of an hour of its home, where its books can be read here. Powers in W, the sources are positive. */
export const homeQuarterSchema = z.object({
  atS: amount,
  sunW: amount,
  houseW: amount,
  trainingW: z.object({ sun: amount, battery: amount, grid: amount }),
  batteryPercent: known,
  importW: amount,
  exportW: amount,
  intensityGPerKWh: known,
  reason: z.string(),
});
export const islandDetailSchema = islandSchema.extend({
  /** Of its home, where that is known: its day is told by its own clock. */
  timeZone: z.string().optional(),
  day: z.array(homeQuarterSchema),
  /** What the run plans with, by the hour: the sun that it expects there, and what it takes from the grid; null where nothing is planned. */
  forecast: z.object({ startS: amount, sunWh: z.array(amount), gridWh: z.array(amount) }).nullable(),
  may: z.array(z.enum(['pause', 'resume', 'drain', 'mode'])),
  /** When its home lets it train; null where that is not known here. */
  mode: mode.nullable(),
});
export type IslandDetail = z.output<typeof islandDetailSchema>;

/**
 * GET /v1/runs/{run}/curve?points=: the run as columns of equal length, the oldest first, at most `points` rows. All but the losses are sums since the run began, so
 * that any of them can be the x-axis.
 */
export const curveSchema = z.object({
  /** At which the run ends. */
  steps: count,
  atS: z.array(amount),
  step: z.array(amount),
  tokens: z.array(amount),
  wallS: z.array(amount),
  energyWh: z.array(known),
  gCO2e: z.array(known),
  cost: z.array(known),
  sentBytes: z.array(amount),
  /** Mean over islands, and its least and greatest; null where nobody trained. */
  loss: z.array(known),
  lossLow: z.array(known),
  lossHigh: z.array(known),
  validationLoss: z.array(known),
  tokensPerS: z.array(known),
  /** Of merges: the mean cosine of islands' updates with their average, that of the average with the one before, and how far the model moves along it in the long run. */
  agreement: z.array(known),
  correlation: z.array(known),
  outerStep: z.array(known),
  unit,
  currency: z.string().nullable(),
});
export type Curve = z.output<typeof curveSchema>;

/** GET /v1/runs/{run}/energy?points=: Wh in each stretch of time, by source and by how it is known; and emissions in both ways of counting. */
export const energyCurveSchema = z.object({
  /** When the first stretch begins; each ends at its `atS`. In simulated homes it is their clock. */
  startS: amount,
  atS: z.array(amount),
  wh: z.object({
    sun: z.array(amount),
    battery: z.array(amount),
    grid: z.array(amount),
    unallocated: z.array(amount),
  }),
  attributionalG: z.array(amount),
  counterfactualG: z.array(amount),
});
export type EnergyCurve = z.output<typeof energyCurveSchema>;

/** GET /v1/runs/{run}/timeline?fromS=&toS=&island=&from=&most=: what islands did, as spans, for a Gantt chart. */
export const ACTIVITIES = ['train', 'exchange', 'wait', 'away', 'gone'] as const;
export type Activity = (typeof ACTIVITIES)[number];
export const timelineSchema = z.object({
  fromS: amount,
  toS: amount,
  total: count,
  islands: z.array(
    z.object({
      island: z.string(),
      spans: z.array(
        z.object({ activity: z.enum(ACTIVITIES), fromS: amount, toS: amount, reason: z.string().nullable() }),
      ),
    }),
  ),
  merges: z.array(z.object({ atS: amount, fragment: count, islands: count, missing: count })),
});
export type Timeline = z.output<typeof timelineSchema>;

/** What happened, with what helps. */
export const eventSchema = z.object({
  atS: amount,
  kind: z.string(),
  island: z.string().nullable(),
  level: z.enum(['info', 'good', 'attention', 'problem']),
  sentence: z.string(),
  /** The command or step that helps; null where nothing needs to be done. */
  fix: z.string().nullable(),
});
export type EventView = z.output<typeof eventSchema>;
/**
 * GET /v1/runs/{run}/events?search=&island=&kind=&before=&most=: all that were asked for between `fromS` and `toS`, the newest first. Older ones are
 * asked for with `before=fromS`; null: there are none.
 */
export const eventsSchema = z.object({ fromS: known, toS: known, events: z.array(eventSchema) });
export type Events = z.output<typeof eventsSchema>;

/** GET /v1/runs/{run}/checkpoints, the newest first; files at /v1/runs/{run}/checkpoints/{id}/{format}. */
export const checkpointSchema = z.object({
  id: z.string(),
  atS: known,
  runStep: count,
  validationLoss: known,
  formats: z.array(z.enum(['hf', 'gguf'])),
  /** What the model writes at that point. */
  sample: z.object({ prompt: z.string(), text: z.string() }).nullable(),
});
export type Checkpoint = z.output<typeof checkpointSchema>;

/**
 * GET /v1/events, server-sent: at most one a second. `run`: what a run's page shows has changed, without its invitation; `runs`: the list has. Whoever was away
 * asks anew: nothing is kept for him.
 */
export const streamSchema = z.discriminatedUnion('kind', [
  z.object({ kind: z.literal('run'), atS: amount, run: runSchema }),
  z.object({ kind: z.literal('runs'), atS: amount, runs: z.array(runLineSchema) }),
]);
export type Streamed = z.output<typeof streamSchema>;

/** Errors of the API: RFC 9457, with the code and the remedy of a HelioError. */
export const problemSchema = z.object({
  type: z.string(),
  title: z.string(),
  status: z.int(),
  detail: z.string(),
  code: z.string().optional(),
  remedy: z.string().optional(),
});
export type Problem = z.output<typeof problemSchema>;

/** GET /v1/runs/{run}/offer: what a run asks of an island, for whoever has an invitation (header `x-invitation`). */
export const offerSchema = z.object({
  run: z.string(),
  version: z.string(),
  /** Whether an island may come now; otherwise `why` not. */
  isOpen: z.boolean(),
  why: z.string().nullable(),
  /** Its data stay with their owners. */
  isPrivate: z.boolean(),
  unit,
  parameters: count,
  islands: count,
  /** Merged so far. */
  tokens: count,
  /** To begin with; and in each direction with each merge of the whole model. */
  modelBytes: count,
  dataBytes: count,
  mergeBytes: count,
});
export type Offer = z.output<typeof offerSchema>;
