import { z } from 'zod';
import { runEnergySchema } from '../../coordinator/features/energy/run-energy.ts';
import { explainedStatusSchema } from '../../exchange/protocol/status.ts';
import { modelMetricsSchema } from '../../ml/metrics/metrics.ts';
import { reportedEmissionsSchema } from './emissions.ts';
import { amount, count, known, unit } from './fields.ts';
import { simulationSchema } from './simulation-label.ts';
import { taskScoreSchema } from './task-scores.ts';
import { progressSchema, workSchema } from './work.ts';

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
  /** The name of the job, if the run trains one for a community server. */
  title: z.string().optional(),
  state: z.enum(RUN_STATES),
  /** The reason for the state, what happens next, and a command that helps. */
  standing: explainedStatusSchema,
  startedAtS: known,
  /** Set once the run is no longer hosted. */
  endedAtS: known,
  runStep: count,
  /** `runStep` plus what the round in progress, or one that a checkpoint holds, would add to it. */
  trainedStep: count.optional(),
  steps: count,
  /** The progress to show, and the tokens in those steps. `runStep` and `steps` count per planned island. */
  progress: progressSchema.extend({ tokens: count }).optional(),
  unit,
  islands: z.object({ training: count, away: count, joining: count, gone: count }),
  validationLoss: known,
  /** Mean of the losses that islands report for their latest batches. */
  trainingLoss: known,
  tokens: count,
  tokensPerS: known,
  energyWh: known,
  gCO2e: known,
  emissions: reportedEmissionsSchema.optional(),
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
  /** Whether the loss is in nats per token, so that a perplexity can be shown. */
  hasPerplexity: z.boolean(),
  /** Set if the data are a mixture. `quality` then describes its sources. */
  isMixture: z.literal(true).optional(),
  /** Set if the host's own machine trains the run alone. */
  isSingleMachine: z.literal(true).optional(),
  parameters: count,
  model: z.string(),
  strategy: z.string(),
  /** Absent in reinforcement learning, federated analytics and runs that an earlier version ended. */
  work: workSchema.optional(),
  wallS: amount,
  merges: count,
  /** The step of the next merge, or null if there will be none. */
  nextMergeStep: known,
  perplexity: known,
  accuracy: known,
  /** The final table or image model on held-out examples, once the run has finished. */
  metrics: modelMetricsSchema.optional(),
  /** Why a finished federation has no `metrics`, and where to find them. */
  metricsNotice: z.string().optional(),
  /** For an ended run: how the saved model was merged, how its loss was measured, and whether its answers end. */
  modelNotices: z.array(z.string()).optional(),
  /** Present only in reinforcement learning; null before the first validation. */
  heldOutReward: known.optional(),
  /** Scores on the run file's `tasks`, once the run has finished. */
  tasks: z.array(taskScoreSchema).optional(),
  /** Estimated end time, from the throughput of the last minutes. */
  endsAtS: known,
  bytes: z.object({
    sentPerIsland: amount,
    /** The part of `sentPerIsland` before the islands first trained, which data-parallel training needs too. */
    initialPerIsland: amount.optional(),
    /** The bytes per island that data-parallel training would have sent for the same steps. */
    dataParallelPerIsland: amount,
  }),
  energy: runEnergySchema.nullable(),
  /** Says whether `energy` comes from the machines' logs or from CPU time. */
  energyBasis: z.string().optional(),
  /** Emissions if the run's actual energy use had all come from the grid. Null without energy logs. */
  alwaysOnG: known,
  /** A sentence that compares an ended job's emissions with those of one machine that starts at once. */
  comparison: z.string().optional(),
  joinRequests: z.array(z.object({ island: z.string(), key: z.string(), address: z.string() })),
  /** The latest suspended islands, newest first. Absent if there is none. */
  suspensions: z.array(z.object({ island: z.string(), step: z.int(), reason: z.string() })).optional(),
  /** The invitation link. Null if the visitor may not invite or the run has ended. */
  invitation: z.string().nullable(),
  /** If the host listens on loopback only, the command that makes it reachable from other machines. */
  onlyHere: z.string().nullable(),
  /** The actions that the visitor may take now. */
  may: z.array(z.enum(['stop', 'pause', 'resume', 'remove', 'admit', 'invite'])),
});
export type Run = z.output<typeof runSchema>;

/**
 * GET /v1/events: server-sent events, at most one per second. `run` carries a changed overview (without the
 * invitation), and `runs` a changed list. Missed events are not replayed.
 */
export const streamSchema = z.discriminatedUnion('kind', [
  z.object({ kind: z.literal('run'), atS: amount, run: runSchema }),
  z.object({ kind: z.literal('runs'), atS: amount, runs: z.array(runLineSchema) }),
]);
export type Streamed = z.output<typeof streamSchema>;
