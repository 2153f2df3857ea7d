/** Completes a mixture once the run's length is known, and guards its order when the run resumes. */
import { isDeepStrictEqual } from 'node:util';
import type { RunSettings, RunState } from '../../coordinator/core/state.ts';
import type { MixtureSettings } from '../../coordinator/core/validation/source-losses.ts';
import { sourceJobs } from '../../exchange/protocol/run-file/mixture.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';
import { integer } from '../../util/format.ts';
import type { PreparedSource, TextPreparation } from '../loading/preparation.ts';
import {
  plannedRows,
  type Schedule,
  scheduleOf,
  sharesOf,
  sourceKeyOf,
  tokensAt,
  usageOf,
  withPhaseStarts,
} from './mixture-schedule.ts';
import { streamOrderOf } from './stream-order.ts';

export interface PlannedMixture {
  readonly job: Job;
  readonly preparation: TextPreparation;
  /** Mean loss targets of a step. Records of different lengths make it depend on the phases. */
  readonly tokensPerStep: number;
  readonly notices: readonly string[];
}

export function planMixture(job: Job, preparation: TextPreparation): PlannedMixture {
  const measured = preparation.sources!;
  const schedule = scheduleOf(job, measured);
  const rows = plannedRows(job, schedule);
  // These weights stay as they were at the start, so that all validation losses of the run are comparable.
  const weights = sharesOf(
    Number.isFinite(rows)
      ? usageOf(schedule, measured, rows).map(({ share }) => share)
      : measured.map((_, i) => schedule.reduce((sum, { tokenShares }) => sum + tokenShares[i]!, 0)),
  );
  const sources = measured.map((source, i) => ({ validationWeight: Number(weights[i]!.toPrecision(6)), ...source }));
  return {
    job: withPhaseStarts(job, schedule),
    preparation: { ...preparation, sources },
    tokensPerStep:
      job.batch * (Number.isFinite(rows) && rows > 0 ? tokensAt(schedule, rows) / rows : schedule[0]!.tokensPerRow),
    notices: Number.isFinite(rows) ? planNotices(schedule, sources, rows, job.batch) : [],
  };
}

function planNotices(
  schedule: Schedule,
  sources: readonly PreparedSource[],
  rows: number,
  batch: number,
): readonly string[] {
  const end = integer(tokensAt(schedule, rows));
  const late = schedule.findIndex(({ startRow }) => startRow >= rows);
  const usage = usageOf(schedule, sources, rows);
  const repeated = usage.filter(({ epochs }, i) => epochs > 1 + batch / sources[i]!.rows);
  const listed = repeated.map(({ name, epochs }) => `${name} for ${epochs.toFixed(epochs < 1.1 ? 2 : 1)} epochs`);
  return [
    ...(late < 0 ? [] : [`The run ends at ${end} tokens, before data.phases.${late - 1} begins.`]),
    ...(listed.length === 0 ? [] : [`Sources that run out are repeated: ${listed.join(', ')}.`]),
    ...usage.flatMap(({ name, tokens }) =>
      tokens > 0 ? [] : [`The source ${name} is not trained on, only validated.`],
    ),
  ];
}

/** Islands download whole blocks, and a few beyond those of their batches. */
const PREFETCHED_BLOCKS = 3;

export function mixtureSettingsOf(job: Job, preparation: TextPreparation): MixtureSettings {
  const keys = sourceJobs(job).map(sourceKeyOf);
  const sources = preparation.sources!;
  return {
    sources: sources.map(({ name, validationWeight }, i) => ({
      name,
      key: keys[i]!,
      validationWeight: validationWeight!,
    })),
    schedule: scheduleOf(job, sources),
    prefetchedRows: PREFETCHED_BLOCKS * streamOrderOf(job, preparation).shape.rowsPerBlock,
  };
}

/**
 * Lets a run resume with other weights only for rows that no island has seen.
 * @throws HelioError HELIO-1001 if the change would reorder earlier rows
 */
export function requireSameMixture(before: RunSettings, now: RunSettings, state: RunState): void {
  if (before.mixture === undefined) return;
  const refuse = (what: string, remedy: string): never => {
    throw new HelioError('HELIO-1001', what, `${remedy} Nothing was changed.`);
  };
  const { sources, schedule, prefetchedRows } = before.mixture;
  const changed = sources.find(({ key }, i) => key !== now.mixture?.sources[i]?.key);
  if (changed !== undefined)
    refuse(
      `The source ${changed.name} has another data set, field, validation split or packing than this run was started with.`,
      'Restore it in its run.yaml, or start a new run.',
    );
  const { islands, batchSize } = before.dataOrder!;
  const shardSteps = Math.max(...state.fragments.map(({ nextStep }) => nextStep));
  const seenRows =
    state.work === undefined
      ? islands * (shardSteps * batchSize + prefetchedRows)
      : state.work.next * batchSize + prefetchedRows;
  const row = firstDifference(schedule, now.mixture!.schedule);
  if (row >= seenRows) return;
  const seen = Math.ceil(tokensAt(schedule, seenRows));
  refuse(
    `The weights of the data sources have changed from ${integer(tokensAt(schedule, row))} tokens on, but islands have already been given the first ${integer(seen)}.`,
    `Restore the weights and phases up to there in its run.yaml. To change the weights from now on, add a phase with startTokens: ${seen} or more.`,
  );
}

/** The first row at which two schedules may give different orders; infinite if they are the same. */
function firstDifference(a: Schedule, b: Schedule): number {
  for (let i = 0; i < Math.max(a.length, b.length); i++)
    if (a[i]?.startRow !== b[i]?.startRow || !isDeepStrictEqual(a[i]!.rowShares, b[i]!.rowShares))
      return Math.min(a[i]?.startRow ?? Infinity, b[i]?.startRow ?? Infinity);
  return Infinity;
}
