import { z } from 'zod';
import { islandShareSchema, runEnergySchema } from '../coordinator/run-energy.ts';
import { siteQualitySchema } from '../coordinator/site-quality.ts';
import { PLAIN_MODES, type PlainMode } from '../energy/site/mode.ts';
import { linkQualitySchema } from '../protocol/link-quality.ts';
import { placeSchema } from '../protocol/place.ts';
import { standingSchema } from '../protocol/standing.ts';
import { simulationSchema } from './simulation.ts';

/**
 * Schemas of the host's HTTP API. They define the dashboard's types, request validation and /v1/openapi.json, for live
 * and ended runs alike. Times are Unix seconds, energy is in Wh and emissions are in gCO2e. Null means unknown, never
 * zero.
 */

const count = z.int().min(0);
const amount = z.number();
const known = amount.nullable();
/** The unit that every `tokens` field counts. */
const unit = z.enum(['tokens', 'examples']);

/** Roles in ascending order of privilege. An owner can view the run and control their own island. */
export const ROLES = ['viewer', 'owner', 'operator'] as const;
export const roleSchema = z.enum(ROLES);
export type Role = z.output<typeof roleSchema>;

/** GET /v1/session: the current visitor. */
export const sessionSchema = z.object({
  role: roleSchema,
  /** The only run that the visitor can access, or null for all runs. */
  run: z.string().nullable(),
  /** The owner's island. Null for other roles. */
  island: z.string().nullable(),
  /** The name of the token or session. */
  name: z.string(),
  version: z.string(),
  /** Whether this host has a market, under /v1/market. */
  hasMarket: z.boolean(),
});
export type Session = z.output<typeof sessionSchema>;
/** POST /v1/session: exchanges the CODE of a single-use link `…/#open=CODE` for a cookie. DELETE signs out. */
export const openSchema = z.strictObject({ code: z.string().max(200) });

/** POST /v1/links: creates a single-use sign-in link that is valid for one hour. */
export const linkTermsSchema = z.strictObject({
  role: roleSchema,
  run: z.string().max(100).nullable().default(null),
  island: z.string().max(100).nullable().default(null),
});
export const linkSchema = z.object({ link: z.string() });

/**
 * `gathering`, `measuring`, `training`, `paused` and `concluding` are the coordinator's phases. A `suspended` run was
 * paused by an operator or lost its host, and can be resumed.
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

/** An entry of GET /v1/runs, newest first. In any path, `latest` names the newest run. */
export const runLineSchema = z.object({
  /** The name of the run's folder, used in URL paths. */
  run: z.string(),
  state: z.enum(RUN_STATES),
  /** The reason for the state, what happens next, and a command that helps. */
  standing: standingSchema,
  startedAtS: known,
  /** Set once the run is no longer hosted. */
  endedAtS: known,
  runStep: count,
  steps: count,
  unit,
  islands: z.object({ training: count, away: count, joining: count, gone: count }),
  validationLoss: known,
  /** Mean of the losses that islands report for their latest batches. */
  trainingLoss: known,
  tokens: count,
  tokensPerS: known,
  energyWh: known,
  gCO2e: known,
  /** The last forty validation losses, for a sparkline. */
  losses: z.array(amount),
  /** Set if energy and emissions come from a simulation; null for a real run. Hosts of earlier versions omit it. */
  simulation: simulationSchema.nullish(),
});
export type RunLine = z.output<typeof runLineSchema>;

/** GET /v1/runs/{run}: the overview of a run. */
export const runSchema = runLineSchema.extend({
  /** A one-sentence status: the state, the trend and what happens next. */
  sentence: z.string(),
  /** Whether losses are in nats per token, so that a perplexity exists. */
  hasPerplexity: z.boolean(),
  parameters: count,
  model: z.string(),
  strategy: z.string(),
  wallS: amount,
  merges: count,
  /** The step of the next merge, or null if there will be none. */
  nextMergeStep: known,
  perplexity: known,
  accuracy: known,
  /** Estimated end time, from the throughput of the last minutes. */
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
  /** The invitation link. Null if the visitor may not invite or the run has ended. */
  invitation: z.string().nullable(),
  /** If the host listens on loopback only, the command that makes it reachable from other machines. */
  onlyHere: z.string().nullable(),
  /** The actions that the visitor may take now. */
  may: z.array(z.enum(['stop', 'pause', 'resume', 'remove', 'admit', 'invite'])),
});
export type Run = z.output<typeof runSchema>;

/** POST /v1/runs/{run}/commands: a command for a run or one of its islands. */
const mode = z.enum(Object.keys(PLAIN_MODES) as [PlainMode, ...PlainMode[]]);
const island = z.string().regex(/^[a-z0-9][a-z0-9-]{0,62}$/, 'is not a valid island name');
export const commandSchema = z.discriminatedUnion('kind', [
  /** Ends the run with a checkpoint and a report. */
  z.strictObject({ kind: z.literal('stop') }),
  /** Suspends training until the run is resumed. The islands wait. */
  z.strictObject({ kind: z.literal('pause') }),
  z.strictObject({ kind: z.literal('resume') }),
  /** Deletes the run's folder. The run must not be hosted. */
  z.strictObject({ kind: z.literal('remove') }),
  /** `key` is a prefix of the public key, needed if several islands request the same name. */
  z.strictObject({ kind: z.literal('admit'), island, letIn: z.boolean(), key: z.string().max(43).optional() }),
  /**
   * Overrides the energy policy of the island on the host's own machine, like `heliotrope pause`, `resume` and `drain`.
   */
  z.strictObject({ kind: z.literal('island'), island, what: z.enum(['pause', 'resume', 'drain']) }),
  /** Changes the mode in that island's site file, like `heliotrope provide --mode`. */
  z.strictObject({ kind: z.literal('mode'), island, mode: z.enum([...mode.options, 'sun', 'sun-and-battery']) }),
]);
export type RunCommand = z.output<typeof commandSchema>;

/** POST /v1/runs: submits a run file. The response is sent once islands can join. */
export const submissionSchema = z.strictObject({
  /** The file's YAML text. */
  file: z.string().min(1).max(200_000),
  /** The run's name, if the file has none. */
  name: z.string().regex(/^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/),
  /** Base directory on the host for relative paths. If omitted, each of the host's data roots is tried. */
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
  /** The island's platform, device and thread count, and the relay that it connects through. */
  machine: z.object({ host: z.string(), device: z.string(), threads: count, relay: z.string().optional() }).nullable(),
  place: placeSchema.nullable(),
  step: count,
  tokens: count,
  tokensPerS: known,
  /** The island's share of all merged tokens. */
  share: amount,
  sentBytes: amount,
  receivedBytes: amount,
  /** Measured bandwidth and latency, while the island is connected. */
  link: linkQualitySchema.optional(),
  /** Seconds spent on each activity since the island joined. */
  timeS: z.object({ compute: amount, exchange: amount, wait: amount, evaluate: amount }),
  energy: islandShareSchema,
});
export type IslandView = z.output<typeof islandSchema>;

/** GET /v1/runs/{run}/islands?search=&status=&sort=&descending=&from=&most= */
export const islandsSchema = z.object({ total: count, islands: z.array(islandSchema) });
export type Islands = z.output<typeof islandsSchema>;
export const ISLAND_SORTS = ['island', 'status', 'tokens', 'tokensPerS', 'energy'] as const;

/**
 * GET /v1/runs/{run}/sites: model quality on each federation site's own examples. Operators see all sites, owners see
 * their own, and viewers see none.
 */
export const siteSchema = siteQualitySchema.extend({ island: z.string() });
export const sitesSchema = z.array(siteSchema);
export type Site = z.output<typeof siteSchema>;

/** GET /v1/runs/{run}/places: published island locations for the map. In columns, because there may be ten thousand. */
export const placesSchema = z.object({
  /** The time at which to draw day and night: now, or the end of the run. Simulated homes use their own clock. */
  atS: amount,
  island: z.array(z.string()),
  status: z.array(z.enum(['joining', 'training', 'away', 'gone'])),
  latitudeDeg: z.array(amount),
  longitudeDeg: z.array(amount),
  /** Number of islands without a published location. */
  elsewhere: count,
});
export type Places = z.output<typeof placesSchema>;

/**
 * GET /v1/runs/{run}/replay: island status changes in columns, oldest first, for replay on the map. Uses the same clock
 * as `places`.
 */
export const replaySchema = z.object({
  fromS: amount,
  toS: amount,
  islands: z.array(z.string()),
  atS: z.array(amount),
  /** Index into `islands`. */
  island: z.array(count),
  status: placesSchema.shape.status,
});
export type Replay = z.output<typeof replaySchema>;

/**
 * GET /v1/runs/{run}/islands/{island}: 15 minutes of a home's energy log, if the host can read it. Power is in W, and
 * sources are positive.
 */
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
  /** The home's time zone, if known. Its day is shown in local time. */
  timeZone: z.string().optional(),
  day: z.array(homeQuarterSchema),
  /** The run's hourly energy plan for this island: expected solar and grid energy. Null without a plan. */
  forecast: z.object({ startS: amount, sunWh: z.array(amount), gridWh: z.array(amount) }).nullable(),
  may: z.array(z.enum(['pause', 'resume', 'drain', 'mode'])),
  /** The home's energy mode, or null if the host does not know it. */
  mode: mode.nullable(),
});
export type IslandDetail = z.output<typeof islandDetailSchema>;

/**
 * GET /v1/runs/{run}/curve?points=: columns of equal length, oldest first, with at most `points` rows. Step, tokens,
 * time, energy, cost and bytes are cumulative, so any of them can be the x-axis.
 */
export const curveSchema = z.object({
  /** The run's final step. */
  steps: count,
  atS: z.array(amount),
  step: z.array(amount),
  tokens: z.array(amount),
  wallS: z.array(amount),
  energyWh: z.array(known),
  gCO2e: z.array(known),
  cost: z.array(known),
  sentBytes: z.array(amount),
  /** Mean, minimum and maximum training loss over islands. Null where no island trained. */
  loss: z.array(known),
  lossLow: z.array(known),
  lossHigh: z.array(known),
  validationLoss: z.array(known),
  tokensPerS: z.array(known),
  /**
   * Merge statistics: the mean cosine between island updates and their average, the cosine between consecutive
   * averages, and the effective outer step size.
   */
  agreement: z.array(known),
  correlation: z.array(known),
  outerStep: z.array(known),
  unit,
  currency: z.string().nullable(),
});
export type Curve = z.output<typeof curveSchema>;

/** GET /v1/runs/{run}/energy?points=: Wh per interval by source, with attributional and counterfactual emissions. */
export const energyCurveSchema = z.object({
  /** Start of the first interval. Each interval ends at its `atS`. Simulated homes use their own clock. */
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

/** GET /v1/runs/{run}/timeline?fromS=&toS=&island=&from=&most=: island activity as spans, for a Gantt chart. */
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

/** An entry of the event log. */
export const eventSchema = z.object({
  atS: amount,
  kind: z.string(),
  island: z.string().nullable(),
  level: z.enum(['info', 'good', 'attention', 'problem']),
  sentence: z.string(),
  /** A command or step that helps, or null if no action is needed. */
  fix: z.string().nullable(),
});
export type EventView = z.output<typeof eventSchema>;
/**
 * GET /v1/runs/{run}/events?search=&island=&kind=&before=&most=: the matching events between `fromS` and `toS`, newest
 * first. Request older ones with `before=fromS`. `fromS` is null if there are none.
 */
export const eventsSchema = z.object({ fromS: known, toS: known, events: z.array(eventSchema) });
export type Events = z.output<typeof eventsSchema>;

/** GET /v1/runs/{run}/checkpoints, newest first. The files are at /v1/runs/{run}/checkpoints/{id}/{format}. */
export const checkpointSchema = z.object({
  id: z.string(),
  atS: known,
  runStep: count,
  validationLoss: known,
  formats: z.array(z.enum(['hf', 'gguf'])),
  /** Text generated by the model at this checkpoint. */
  sample: z.object({ prompt: z.string(), text: z.string() }).nullable(),
});
export type Checkpoint = z.output<typeof checkpointSchema>;

/**
 * GET /v1/events: server-sent events, at most one per second. `run` carries a changed overview (without the
 * invitation), and `runs` a changed list. Missed events are not replayed.
 */
export const streamSchema = z.discriminatedUnion('kind', [
  z.object({ kind: z.literal('run'), atS: amount, run: runSchema }),
  z.object({ kind: z.literal('runs'), atS: amount, runs: z.array(runLineSchema) }),
]);
export type Streamed = z.output<typeof streamSchema>;

/** API errors in the RFC 9457 format, with the code and remedy of a HelioError. */
export const problemSchema = z.object({
  type: z.string(),
  title: z.string(),
  status: z.int(),
  detail: z.string(),
  code: z.string().optional(),
  remedy: z.string().optional(),
});
export type Problem = z.output<typeof problemSchema>;

/** GET /v1/runs/{run}/offer: what a run requires of an island. Needs an invitation in the `x-invitation` header. */
export const offerSchema = z.object({
  run: z.string(),
  version: z.string(),
  /** Whether an island can join now. If not, `why` gives the reason. */
  isOpen: z.boolean(),
  why: z.string().nullable(),
  /** Whether each island trains on its own private data. */
  isPrivate: z.boolean(),
  unit,
  parameters: count,
  islands: count,
  /** Tokens merged so far. */
  tokens: count,
  /** Initial downloads, and the traffic in each direction per merge of the whole model. */
  modelBytes: count,
  dataBytes: count,
  mergeBytes: count,
});
export type Offer = z.output<typeof offerSchema>;
