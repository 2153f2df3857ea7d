import { count, integer } from '../../util/format.ts';
import { progressOf, type StepScale } from './progress.ts';
import type { Work } from './work.ts';

/** The words for a run's merged work, which the summary, the model card, the command line and the app share. */

export const epochsFigure = (epochs: number): string =>
  epochs.toLocaleString('en-US', epochs < 0.1 ? { maximumSignificantDigits: 2 } : { maximumFractionDigits: 2 });

export const epochsText = (epochs: number): string =>
  epochsFigure(epochs) === '1' ? '1 epoch' : `${epochsFigure(epochs)} epochs`;

const about = ({ isEpochEstimated, coverage }: Work): string =>
  `${coverage?.cause === 'unassigned-steps' ? 'up to ' : ''}${isEpochEstimated ? 'about ' : ''}`;

/** Bounds are rounded outward, so that they remain bounds. */
const atLeast = (share: number): string => `at least ${Math.floor(100 * share + 1e-6)} %`;
const atMost = (share: number): string => `at most ${Math.ceil(100 * share - 1e-6)} %`;

/** @param part the whole run, or one of its islands */
export function workText(work: Work, part: Pick<Work, 'steps' | 'tokens' | 'epochs'> = work): string {
  const passes = part.epochs === null ? '' : `${about(work)}${epochsText(part.epochs)}, `;
  return `${passes}${integer(part.tokens)} ${work.unit} in ${count(part.steps, 'step')}`;
}

/** The merged steps of an ended run, over all islands. */
export const runStepsText = ({ steps, work }: { readonly steps: number; readonly work?: Work | undefined }): string =>
  count(progressOf({ runStep: steps, steps, work }).steps, 'step');

/** Null if no record was skipped or repeated, or if the host cannot count the data. */
export function coverageText({ coverage }: Work): string | null {
  if (coverage === null) return null;
  const { cause, min, max } = coverage;
  if (cause === 'loss-spike') return `${atLeast(min)} of the data; batches were skipped after a loss spike`;
  if (cause === 'unassigned-steps') return `${atLeast(min)} of the data; some steps used an island's own files`;
  return max < 1
    ? `${atMost(max)} of the data; each island read a fixed shard`
    : 'each fixed shard had the steps for a full pass; single records are not tracked';
}

/** The first sentence about a run whose `isShort` is set. */
export function shortfallText(work: Work): string {
  const { steps, plannedSteps, epochs, plannedEpochs, coverage } = work;
  const passes =
    epochs === null || plannedEpochs === null
      ? ''
      : ` (${about(work)}${epochsFigure(epochs)} of ${epochsText(plannedEpochs)})`;
  const data = coverage === null || coverage.max === 1 ? '' : `, on ${atMost(coverage.max)} of the data`;
  return `Training ended short: ${integer(steps)} of ${count(plannedSteps ?? steps, 'planned step')}${passes}${data}.`;
}

/** Null if the saved model holds all merged work. */
export const savedText = ({ savedStep }: Work, at: StepScale): string | null =>
  savedStep === undefined ? null : `the model of step ${integer(at(savedStep))}, which had the lowest validation loss`;
