import type { SourceResult, SourceUsage } from '../../api/schemas/sources.ts';
import type { SourceLosses } from '../../coordinator/core/validation/source-losses.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import type { Preparation, PreparedSource } from '../loading/preparation.ts';
import { scheduleOf, usageOf } from './mixture-schedule.ts';

/** Each source's usage in the first `steps` batches of the run, and its validation losses. */
export function sourceResults(
  job: Job,
  sources: readonly PreparedSource[],
  steps: number,
  before: SourceLosses | undefined,
  after: SourceLosses | undefined,
): SourceResult[] {
  return usageOf(scheduleOf(job, sources), sources, steps * job.batch).map((usage, i) => ({
    ...usage,
    validationLoss: { before: lossOf(before, usage.name), after: lossOf(after, usage.name) },
    validationWeight: sources[i]!.validationWeight!,
  }));
}

export const lossOf = (losses: SourceLosses | undefined, name: string): number | null =>
  losses !== undefined && Object.hasOwn(losses, name) ? losses[name]! : null;

export interface MixturePlan {
  readonly sources: readonly SourceUsage[];
  /** The first starts at 0 tokens. Shares are in the order of `sources`. */
  readonly phases: readonly { readonly startTokens: number; readonly shares: readonly number[] }[];
}

/** The planned usage of each source in a run of `steps` batches; undefined unless its data are a mixture. */
export function mixturePlanOf(
  { job, preparation }: { readonly job: Job; readonly preparation: Preparation },
  steps: number,
): MixturePlan | undefined {
  if (preparation.kind !== 'text' || preparation.sources === undefined) return undefined;
  const schedule = scheduleOf(job, preparation.sources);
  return {
    sources: usageOf(schedule, preparation.sources, steps * job.batch),
    phases: schedule.map(({ startTokens, tokenShares }) => ({ startTokens, shares: tokenShares })),
  };
}
