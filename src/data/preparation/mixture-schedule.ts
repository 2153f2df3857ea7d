/**
 * Converts a mixture's weights, which are shares of tokens, into shares of rows, and its phases into ranges of rows.
 * With DPO, a row stands for a pair. Step `k` of the run reads the rows from `k * batchSize` on.
 */

import type { SourceUsage } from '../../api/schemas/sources.ts';
import type { Stage } from '../../coordinator/core/validation/source-losses.ts';
import { namedFieldsOf } from '../../data/named-fields.ts';
import { isEndless } from '../../exchange/protocol/run-file/endless.ts';
import { heldOutShare, totalStepsOf } from '../../exchange/protocol/run-file/job.ts';
import { type Phase, phasesOf, sourcesOf, type TextData } from '../../exchange/protocol/run-file/mixture.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';
import { integer } from '../../util/format.ts';
import { parseDatasetName } from '../hub/dataset-name.ts';
import { allNamedData } from '../loading/data-access.ts';
import { isRemoteData } from '../loading/data-files.ts';
import { cacheKeyOf, isHubDataset } from '../loading/hub-dataset-files.ts';
import type { PreparedSource } from '../loading/preparation.ts';

export type Schedule = readonly Stage[];
type Measured = Pick<PreparedSource, 'name' | 'rows' | 'tokensPerRow'>;

const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);
/** Rounded, so that weights 7 and 3 give the same order as 0.7 and 0.3. */
export const sharesOf = (weights: readonly number[]): readonly number[] =>
  weights.map((weight) => Number((weight / sum(weights)).toPrecision(12)));

function stageOf(
  sources: readonly Measured[],
  weights: readonly number[],
  startRow: number,
  startTokens: number,
): Stage {
  const tokenShares = sharesOf(weights);
  const rowsPerToken = sources.map(({ tokensPerRow }, i) => tokenShares[i]! / tokensPerRow);
  const tokensPerRow = Number((1 / sum(rowsPerToken)).toPrecision(10));
  return { startRow, startTokens, tokenShares, rowShares: sharesOf(rowsPerToken), tokensPerRow };
}

export function firstStage(job: Job, sources: readonly Measured[]): Stage {
  const weights = sourcesOf(job).map(({ weight }, i) => weight ?? sources[i]!.rows * sources[i]!.tokensPerRow);
  return stageOf(sources, weights, 0, 0);
}

/** @throws HelioError HELIO-1001 if a `startFraction` has no length to refer to, or puts the phases out of order */
export function scheduleOf(job: Job, sources: readonly Measured[]): Schedule {
  const stages = [firstStage(job, sources)];
  for (const [i, phase] of phasesOf(job).entries()) {
    const startTokens = phase.startTokens ?? tokensAtFraction(job, stages, phase.startFraction!, i);
    const before = stages.at(-1)!.startTokens;
    if (startTokens <= before)
      throw new HelioError(
        'HELIO-1001',
        `data.phases.${i} begins at ${integer(startTokens)} tokens, but the weights before it begin at ${integer(before)}.`,
        'List the phases in the order in which they begin.',
      );
    const weights = sources.map(({ name }) => phase.weights[name]!);
    stages.push(stageOf(sources, weights, rowAt(stages, startTokens), startTokens));
  }
  return stages;
}

/** A fraction of the steps, like the learning rate schedule's, unless `stop.tokens` ends the run earlier. */
function tokensAtFraction(job: Job, before: Schedule, fraction: number, phase: number): number {
  const ofSteps = isEndless(job.stop.steps) ? Infinity : tokensAt(before, Math.round(fraction * rowsInSteps(job)));
  const tokens = Math.min(ofSteps, fraction * (job.stop.tokens ?? Infinity));
  if (Number.isFinite(tokens)) return Math.max(1, Math.round(tokens));
  throw new HelioError(
    'HELIO-1001',
    `data.phases.${phase}.startFraction needs the length of the run, which has no limit on steps or tokens.`,
    'Use startTokens, or set stop.steps or stop.tokens.',
  );
}

const rowsInSteps = (job: Job): number => totalStepsOf(job) * job.batch;

export function rowAt(schedule: Schedule, tokens: number): number {
  const { startRow, startTokens, tokensPerRow } = schedule.findLast((stage) => stage.startTokens <= tokens)!;
  return startRow + Math.round((tokens - startTokens) / tokensPerRow);
}

export function tokensAt(schedule: Schedule, row: number): number {
  const { startRow, startTokens, tokensPerRow } = schedule.findLast((stage) => stage.startRow <= row)!;
  return startTokens + (row - startRow) * tokensPerRow;
}

/** The rows of the whole run; infinite without a limit on steps or tokens. */
export const plannedRows = (job: Job, schedule: Schedule): number =>
  Math.min(
    isEndless(job.stop.steps) ? Infinity : rowsInSteps(job),
    job.stop.tokens === undefined ? Infinity : rowAt(schedule, job.stop.tokens),
  );

/** Each source's usage in the first `rows` rows. Tokens and epochs rest on the sizes measured at the start. */
export function usageOf(schedule: Schedule, sources: readonly Measured[], rows: number): readonly SourceUsage[] {
  const lengths = schedule.map(({ startRow }, i) =>
    Math.max(0, Math.min(rows, schedule[i + 1]?.startRow ?? rows) - startRow),
  );
  return sources.map(({ name, tokensPerRow, rows: epochRows }, source) => {
    const own = sum(schedule.map(({ rowShares }, i) => rowShares[source]! * lengths[i]!));
    const tokens = own * tokensPerRow;
    return {
      name,
      tokens: Math.round(tokens),
      share: tokens / (tokensAt(schedule, rows) || 1),
      epochs: own / epochRows,
    };
  });
}

/** The job with each phase's start in tokens, so that extending the run does not move it. */
export function withPhaseStarts(job: Job, schedule: Schedule): Job {
  const phases = phasesOf(job).map(({ weights }, i): Phase => ({ startTokens: schedule[i + 1]!.startTokens, weights }));
  return phases.length === 0 ? job : { ...job, data: { ...(job.data as TextData), phases } };
}

/** Identifies the settings that decide a source's rows. Local files may move, and are identified by their hash. */
export function sourceKeyOf(source: Job): string {
  const { packing } = source.data as TextData;
  const remote = allNamedData(source)
    .filter(isRemoteData)
    .map((named) => (isHubDataset(named) ? { ...parseDatasetName(named), cacheGB: undefined } : named));
  return cacheKeyOf(remote, namedFieldsOf(source.data), packing, heldOutShare(source));
}
