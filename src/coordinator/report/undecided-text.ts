/** The summary's warning about what a run's evaluators have left undecided: their figures, the cause, and what to do. */

import { EARLIER_MODEL } from '../../exchange/protocol/result.ts';
import { hasReferenceSet } from '../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { abbreviatedList, count } from '../../util/format.ts';
import type { Summary } from './summary.ts';

type Losses = NonNullable<Summary['lossByIsland']>;

export interface Undecided {
  /** The islands whose loss ends above its lowest, the others, and those whose loss was ever far above the initial one. */
  readonly risen: Losses;
  readonly others: Losses;
  readonly ruined: Losses;
  /** The step of the last result, for each island in `risen` that has missed the last validation. */
  readonly lastSteps: ReadonlyMap<string, number>;
  /** The islands that have never measured a finite loss. */
  readonly overflowed: readonly string[];
  readonly onHost: { readonly lowest: number; readonly last: number } | undefined;
  /** The number of updates that were clipped or skipped for their norm, by island. */
  readonly outsized: readonly (readonly [string, number])[];
  /** The islands that joined late, and most of whose updates the result lacks because it is an earlier model. */
  readonly omitted: readonly string[];
  readonly isOwnData: boolean;
  readonly isOverfit: boolean;
  /** The step of the earlier model, if one was written. */
  readonly earlierStep: number | undefined;
}

const change = (name: string, from: number, to: number, step?: number): string =>
  `${name} (${from.toPrecision(3)} → ${Number.isFinite(to) ? to.toPrecision(3) : 'no finite loss'}${step === undefined ? '' : `, last measured at step ${step}`})`;

export function undecidedText(job: Job, undecided: Undecided): string | undefined {
  const { risen, others, ruined, overflowed, onHost, outsized, omitted } = undecided;
  const worse = [...(onHost === undefined ? [] : [{ island: 'the host', ...onHost }]), ...risen]
    .toSorted((a, b) => b.last / b.lowest - a.last / a.lowest)
    .map(({ island, lowest, last }) => change(island, lowest, last, undecided.lastSteps.get(island)));
  const better = others.map(({ island, first, last }) => change(island, first, last));
  const peaks = ruined.map(
    ({ island, highest, highestStep }) => `${island} (${highest.toPrecision(3)} at step ${highestStep})`,
  );
  const sentences: string[] = [];
  if (worse.length > 0) {
    const but = better.length === 0 ? '' : `, but not at ${abbreviatedList(better)}`;
    sentences.push(
      `The validation loss ends above its lowest value at ${abbreviatedList(worse)}${but}.`,
      adviceFor(job, undecided),
    );
  } else if (peaks.length > 0)
    sentences.push(`The validation loss has been far above the initial one at ${abbreviatedList(peaks)}.`, rerun(job));
  if (overflowed.length > 0)
    sentences.push(
      `The validation loss was not finite, or too large to be a result, at ${abbreviatedList(overflowed)}: test the model before you use it.`,
    );
  const remedy = hasReferenceSet(job) ? 'data.validation covers their data' : 'they train on the right data';
  if (omitted.length > 0)
    sentences.push(
      `Later models were worse, so the saved one lacks most updates from ${abbreviatedList(omitted)}: check that ${remedy}.`,
    );
  const large = abbreviatedList(outsized.map(([island, updates]) => `${island} (${count(updates, 'update')})`));
  if (outsized.length > 0)
    sentences.push(
      `Updates far larger than the others' were clipped or skipped from ${large}: check the learning rates.`,
    );
  return sentences.join(' ') || undefined;
}

const rerun = ({ name }: Job): string =>
  `To leave an island out, serve the run file again and invite only the others: \`heliotrope invite ${name} --name ISLAND\`.`;

function adviceFor(job: Job, { isOwnData, isOverfit, earlierStep }: Undecided): string {
  if (isOverfit)
    return `The run may overfit${job.checkpoints.keepBest ? '' : ': checkpoints.keepBest saves the best model'}.`;
  const isExternal = job.model.architecture === 'external';
  const cause = isOwnData
    ? `The run may overfit, or an island's data may be unusual or wrong${isExternal || hasReferenceSet(job) ? '' : '; with data.validation, the host can decide'}.`
    : 'An island may have trained or validated wrongly.';
  if (hasReferenceSet(job)) return `${cause} The reported loss is the host's, on data.validation.`;
  if (earlierStep === undefined) return `${cause} No better model is saved. ${rerun(job)}`;
  const test = isExternal ? 'your own test data' : '`heliotrope eval FOLDER --data FILE`';
  return `${cause} The model of step ${earlierStep} is in ${EARLIER_MODEL}/ in the run's folder: compare the two with ${test}.`;
}
