import { totalEpsilonText } from '../../api/schemas/sweeps.ts';
import { trialError } from '../../coordinator/config/sweep.ts';
import { HelioError } from '../../util/errors.ts';
import type { JobPlan, JobRecord } from './job-record.ts';
import type { TenantWorkspace } from './tenant-files.ts';

export interface QuotedWork {
  readonly plan: JobPlan;
  /** The steps of all islands together. */
  readonly totalSteps: number;
  /** Undefined for a sweep, whose trials may read different data. */
  readonly epochs?: number;
  readonly notices: readonly string[];
  /** Why the work, or that of a trial, would not be verified; null if it would be. */
  readonly whyUnverified: string | null;
  /** The number of trials, if the run file has a sweep. */
  readonly trials?: number;
  /** The trials that run at the same time. */
  readonly parallel?: number;
}

/** Keys that leave a trial's work as it is. Reading the data once for each of their values would take minutes. */
const SAME_WORK = /^(?:inner|outer)\.(?:rate|learningRate|adamRate|adamLearningRate|weightDecay)$|^model\.lora\.alpha$/;

/**
 * Reads a run file for a quote. A sweep is planned as one job with the tokens of all trials, on the islands of those that
 * run at the same time.
 * @param maxRunning how many of the tenant's jobs may run at the same time
 * @throws HelioError the error with which the job or a trial would fail to start
 */
export async function quotedWork(
  workspace: TenantWorkspace,
  { file, from }: { readonly file: string; readonly from: JobRecord['from'] },
  maxRunning: number,
  signal: AbortSignal,
): Promise<QuotedWork> {
  const sweep = await workspace.reader.call('sweep', [file], signal);
  if (sweep === undefined) return workspace.plan(file, from, signal);
  const read = new Map<string, QuotedWork>();
  const plans: JobPlan[] = [];
  let totalSteps = 0;
  for (const [index, { values, text }] of sweep.trials.entries()) {
    const key = JSON.stringify(Object.entries(values).filter(([name]) => !SAME_WORK.test(name)));
    try {
      if (!read.has(key)) read.set(key, await workspace.plan(text, from, signal));
    } catch (error) {
      throw error instanceof HelioError ? trialError(error, index, values) : error;
    }
    plans.push(read.get(key)!.plan);
    totalSteps += read.get(key)!.totalSteps;
  }
  const sum = (of: (plan: JobPlan) => number): number => plans.reduce((all, plan) => all + of(plan), 0);
  const largest = plans.reduce((a, b) => (b.order.flopPerToken > a.order.flopPerToken ? b : a));
  const parallel = Math.max(1, Math.min(plans.length, maxRunning));
  const scope =
    `The estimate covers all ${plans.length} trials to their last step, up to ${parallel} at a time.` +
    (sweep.earlyStopping ? ' Early stopping lowers it.' : '');
  return {
    plan: {
      ...largest,
      steps: sum(({ steps }) => steps),
      tokens: sum(({ tokens }) => tokens),
      order: { ...largest.order, islands: largest.order.islands * parallel },
    },
    totalSteps,
    notices: [
      ...new Set([...read.values()].flatMap(({ notices }) => notices)),
      scope,
      ...(sweep.epsilon === null ? [] : [totalEpsilonText(sweep.epsilon)]),
    ],
    whyUnverified: [...read.values()].find(({ whyUnverified }) => whyUnverified !== null)?.whyUnverified ?? null,
    trials: plans.length,
    parallel,
  };
}
