import { randomBytes } from 'node:crypto';
import type { FINAL_JOB_STATES, HostedJob } from '../../api/schemas/community.ts';
import { shortfallText } from '../../api/schemas/work-text.ts';
import type { Sharing } from '../../coordinator/config/submitted-run.ts';
import { isEndless } from '../../exchange/protocol/run-file/endless.ts';
import type { MarketRequirements } from '../../exchange/protocol/run-file/market.ts';
import type { ExplainedStatus } from '../../exchange/protocol/status.ts';
import type { OrderRequirements } from '../../market/core/model/terms.ts';
import { isDiskFull } from '../../util/disk-space.ts';
import { HelioError } from '../../util/errors.ts';
import { jobPrefixOf } from '../auth/visitor.ts';
import type { HostNeeds } from '../new-run/host-needs.ts';
import type { Placeable } from '../new-run/placeable.ts';
import { type MachineNames, renamedIsland } from './machine-names.ts';
import { comparisonFor, type Scheduling } from './placement.ts';
import { forTenant } from './tenant-errors.ts';

/**
 * The stored state of a job.
 *
 * ```
 * validating ──► queued ──► running ──► ending ──► ended ──► deleting ──► deleted
 *                  ▲                                 │
 *                  └────────────── extend ───────────┘
 * ```
 *
 * A job that is cancelled or fails before it runs goes straight to `ending`, where its credits are settled. The host of
 * its run ends `running`, once the providers are paid, and `deleting`, and the primary host ends the other stages.
 */
export type JobStage = (typeof JOB_STAGES)[number];
export const JOB_STAGES = ['validating', 'queued', 'running', 'ending', 'ended', 'deleting', 'deleted'] as const;

export interface Outcome {
  readonly state: (typeof FINAL_JOB_STATES)[number];
  readonly reason: 'finished' | 'cancelled' | 'deadline' | 'budget' | 'operator' | 'pruned' | 'incomplete' | 'error';
  readonly error?: NonNullable<HostedJob['error']>;
}

/** The result of a job's validation. With this plan, the job is scheduled without its data or model in memory. */
export interface JobPlan {
  readonly order: OrderRequirements;
  readonly base: string | null;
  readonly parameters: number;
  readonly steps: number;
  /** Whether `steps` was raised by an extension, and replaces the run file's stop rules. */
  readonly isLengthened: boolean;
  /** Paid tokens of all steps. */
  readonly tokens: number;
  /** How the scheduler could place the job if it has a deadline, or why it could not. */
  readonly placeable?: Placeable | string;
  /** The run file's `market` section. The scheduler adds it to the plans of earlier versions. */
  readonly market?: MarketRequirements;
  /** Absent in the plans of earlier versions. Read it with `sharingOf`. */
  readonly sharing?: Sharing;
  /** Absent in the plans of earlier versions. Read it with `needsOf`. */
  readonly needs?: HostNeeds;
  /** The uploads that the job reads, or folders that contain them, relative to its tenant's folder. */
  readonly uploads: readonly string[];
}

export type Progress = Pick<
  HostedJob,
  | 'step'
  | 'tokens'
  | 'validationLoss'
  | 'energyWh'
  | 'energyQuality'
  | 'gCO2e'
  | 'emissions'
  | 'endsAtS'
  | 'hasModel'
  | 'work'
> & {
  /** The step including the round in progress. */
  readonly trainedStep?: number | undefined;
  /** Why no island trains now; null while one does. */
  readonly waiting: ExplainedStatus | null;
};

/** A job's part in a sweep. */
export interface Trial {
  readonly sweep: string;
  /** The sweep's name. */
  readonly name: string;
  readonly index: number;
  readonly values: Readonly<Record<string, unknown>>;
  readonly earlyStopping: boolean;
  readonly incomparable: string | null;
  readonly epsilon?: number | null;
  /** The rungs of successive halving at which the trial has been ranked. */
  readonly rungs: number;
  /** Micro-credits received from other trials. */
  readonly grants: Readonly<Record<string, number>>;
  /** Micro-credits that deleted trials had spent. */
  readonly deletedMicro?: number;
  /** Whether the sweep may stop the trial and change its budget. A tenant who restarts a trial takes it over. */
  readonly isManaged: boolean;
}

export interface JobRecord extends Scheduling {
  readonly id: string;
  readonly tenant: string;
  readonly name: string;
  /** Whether the owners of the job's machines may see its name. */
  readonly sharesName?: boolean | undefined;
  readonly metadata: Readonly<Record<string, string>>;
  /** The base of the run file's relative paths: relative to the tenant's folder, or absolute in a shared one. */
  readonly from: string | null;
  readonly stage: JobStage;
  readonly createdMs: number;
  readonly startedAtS: number | null;
  readonly endedAtS: number | null;
  readonly deadlineS: number;
  /** When the primary host next settles an ended job's account. */
  readonly settleAtS: number | null;
  readonly plan: JobPlan | null;
  readonly progress: Progress;
  /** While the job runs, an outcome asks its host to stop it. */
  readonly outcome: Outcome | null;
  /** The job's own market key as PEM. Its account holds the remaining budget, so no restart can spend that twice. */
  readonly keyPem: string;
  readonly account: string;
  /** The account from which the budget came, and to which the rest returns. */
  readonly payer: string;
  /** Null if the job is free of charge. */
  readonly budgetMicro: number | null;
  /** Credits moved into the job's account, less those moved back. */
  readonly fundedMicro: number;
  readonly spentMicro: number;
  /** A transfer that is recorded here before the ledger makes it. A negative amount returns to the payer. */
  readonly pendingTransfer: { readonly reference: string; readonly amountMicro: number } | null;
  /** The tokens that are included in the tenant's usage. */
  readonly countedTokens: number;
  /** The host that runs the job, and when it was assigned. */
  readonly host: string;
  readonly assignedAtS: number;
  /** Whether that host has yet to start or resume the run. */
  readonly needsStart: boolean;
  /** Whether the run is trained and saved, and only awaits its last checks. */
  readonly isVerifying?: boolean | undefined;
  /** Set from a restore until the run resumes. */
  readonly hasLostChallenges?: boolean | undefined;
  /** Attempts to validate or start that have not ended. A job that kills the process must not do so forever. */
  readonly attempts: number;
  /** Why the last settlement could not use the run's records. For the operator, since it may name paths. */
  readonly settlementError?: string | undefined;
  readonly trial?: Trial | undefined;
  readonly machineNames?: MachineNames;
  /** The run invitations of machines that may no longer read the job's data. */
  readonly revokedInvitations?: readonly string[] | undefined;
}

export const MAX_ATTEMPTS = 3;

/** An error of the server's disk or stores. It is not the job's fault, so the job is tried again until its deadline. */
export const isOutage = (error: unknown): boolean =>
  isDiskFull(error) || (error instanceof HelioError && ['HELIO-3005', 'HELIO-3006'].includes(error.code));

export const NO_PROGRESS: Progress = {
  step: 0,
  tokens: 0,
  validationLoss: null,
  energyWh: null,
  gCO2e: null,
  endsAtS: null,
  hasModel: false,
  waiting: null,
};

/** Providers see the ID, so it contains nothing that the tenant wrote. */
export const newJobId = (tenant: string): string => `${jobPrefixOf(tenant)}${randomBytes(8).toString('hex')}`;

/** A trial's ID is its sweep's with another prefix and a number, so a sweep needs no table. */
export const newSweepId = (tenant: string): string => newJobId(tenant).replace('job', 'sweep').slice(0, -2);
export const trialIdOf = (sweep: string, index: number): string =>
  sweep.replace('sweep', 'job') + index.toString(16).padStart(2, '0');

export const hasEnded = ({ stage }: JobRecord): boolean => ['ended', 'deleting', 'deleted'].includes(stage);

export const flopPerTokenOf = ({ plan }: Pick<JobRecord, 'plan'>): number =>
  plan === null ? 0 : (plan.order.workload?.flopPerToken ?? plan.order.flopPerToken);

/** A job that an earlier version queued keeps the islands and the steps of its quote. */
export function sharingOf({ plan, placeable }: Pick<JobRecord, 'plan' | 'placeable'>): Sharing {
  const { sharing, steps, order, placeable: limits } = plan!;
  if (sharing !== undefined) return sharing;
  const handsOver = placeable?.handsOver === true;
  const islands = handsOver ? 1 : order.islands;
  const isRl = typeof limits === 'object' && !limits.handsOver;
  return { islands, handsOver, totalSteps: isRl || isEndless(steps) ? undefined : steps * islands };
}

/** Whether the run reached a stop rule, and so continues only with more steps. */
export const hasRunOut = (outcome: Outcome | null): boolean =>
  outcome?.reason === 'finished' || outcome?.reason === 'incomplete';

export const failure = (error: NonNullable<Outcome['error']>, origin?: { readonly isOfRunFile: boolean }): Outcome => ({
  state: 'failed',
  reason: 'error',
  error: { code: error.code, ...forTenant(error, origin) },
});

const ENDINGS: Readonly<Record<Exclude<Outcome['reason'], 'error'>, string>> = {
  finished: 'The model is trained.',
  cancelled: 'The job was cancelled.',
  deadline: 'The job reached its deadline. To continue, extend it with a later deadline.',
  budget: 'The budget pays for no further round. To continue, extend the job with more credits.',
  pruned: 'The sweep stopped this trial, because others had a lower validation loss. To continue, extend it.',
  incomplete:
    "With this job's outer settings, no machine takes over the work of one that is missing or slow. To train all of it, submit the job without those settings, or with `islands: 1`.",
  operator: "The server's operator stopped the job. To continue, extend it.",
};

export function describeOutcome({ reason, error }: Outcome, { work }: Progress): string {
  if (reason === 'error') return `${error!.what} ${error!.remedy}`;
  return work?.isShort === true && work.steps > 0 ? `${shortfallText(work)} ${ENDINGS[reason]}` : ENDINGS[reason];
}

export const UNSETTLED =
  "The server could not check the last bills against the job's records, and has told its operator. Machines are paid for the work that they have proved, and the rest of the budget is refunded.";

export const statusOf = (state: string, reason: string, what: string, atS: number | null = null): ExplainedStatus => ({
  state,
  reason,
  next: { what, atS },
  fix: null,
});

/** @param queued why the job has not started, if it is queued */
export function viewOf(job: JobRecord, tenant: string, queued: () => ExplainedStatus): HostedJob {
  const { id, name, startedAtS, endedAtS, deadlineS, budgetMicro, spentMicro, plan, outcome, metadata } = job;
  const { waiting: _, ...progress } = job.progress;
  const { work } = progress;
  const islands = work?.islands.map((each) => ({ ...each, island: renamedIsland(each.island, job.machineNames) }));
  const status = job.stage === 'queued' ? queued() : stageStatus(job);
  return {
    ...progress,
    ...(work && { work: { ...work, islands: islands! } }),
    tokens: progress.work?.tokens ?? progress.tokens,
    id,
    name,
    sharesName: job.sharesName === true,
    tenant,
    state: status.state as HostedJob['state'],
    status,
    createdAtS: job.createdMs / 1000,
    startedAtS,
    endedAtS,
    deadlineS,
    budgetMicro,
    spentMicro: budgetMicro === null ? 0 : spentMicro,
    base: plan?.base ?? null,
    steps: plan?.steps ?? 0,
    error: outcome?.error ?? null,
    metadata,
    sweep: job.trial?.sweep,
    comparison: comparisonFor(job),
  };
}

/** A run explains these waits to its operator, in terms of islands and invitations. */
const WAITS: Readonly<Record<string, string>> = {
  'run-gathering': 'Training starts when a machine has taken the job and downloaded the model.',
  'run-measuring': 'Validation continues when a machine is available.',
  'run-paused': 'No machine is training now. The job continues when one is available.',
};

function waitingStatus({ reason, next }: ExplainedStatus): ExplainedStatus {
  const what = WAITS[reason];
  return what === undefined
    ? { state: 'waiting', reason, next, fix: null }
    : statusOf('waiting', reason, what, next?.atS);
}

function stageStatus(job: JobRecord): ExplainedStatus {
  const { stage, outcome, needsStart, progress, placement } = job;
  const unsettled = job.settlementError === undefined ? '' : ` ${UNSETTLED}`;
  if (outcome !== null)
    return hasEnded(job)
      ? statusOf(outcome.state, outcome.reason, describeOutcome(outcome, progress) + unsettled)
      : statusOf('ending', outcome.reason, 'The model is being saved, and the machines are being paid.');
  if (stage === 'validating')
    return statusOf(stage, stage, 'The server is reading the data, and downloads the base model if necessary.');
  if (needsStart) return statusOf('waiting', 'starting', 'The server is preparing the job.');
  const isUnplaced =
    placement?.islands.length === 0 && placement.reason !== 'not-ordering' && progress.step < job.plan!.steps;
  if (isUnplaced || (placement?.reason === 'crashing' && progress.waiting !== null))
    return statusOf('waiting', placement.reason, placement.what, placement.nextS);
  if (progress.waiting !== null) return waitingStatus(progress.waiting);
  if (job.plan !== null && progress.step >= job.plan.steps)
    return statusOf(
      'running',
      'saving',
      'Training has ended. The server finishes its checks, and evaluates and saves the model.',
    );
  const why = job.placeable !== undefined && placement?.reason !== 'crashing' ? placement?.what : undefined;
  return statusOf('running', 'training', why ?? 'The model is being trained.', progress.endsAtS);
}
