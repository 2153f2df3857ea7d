import { type StepScale, summaryStepScale } from '../../api/schemas/progress.ts';
import { count, lossFigure, percent } from '../../util/format.ts';
import { sanitized } from '../../util/terminal-text.ts';
import type { LimitedLoss } from '../core/validation/evaluation-state.ts';
import type { Summary } from './summary.ts';

/** A model's quality metric: perplexity for text, accuracy for classification, and otherwise only the loss. */
export interface Quality {
  readonly lossUnit: string;
  readonly unit: 'tokens' | 'examples';
  readonly second: { readonly name: string; readonly before: string; readonly after: string } | null;
}

export function qualityOf(s: Pick<Summary, 'perplexity' | 'accuracy' | 'external' | 'dpo'>): Quality {
  const shown = (value: number | null, format: (x: number) => string): string => (value === null ? '–' : format(value));
  if (s.perplexity !== null) {
    const { before, after } = s.perplexity;
    const second = {
      name: 'perplexity',
      before: shown(before, (x) => x.toFixed(1)),
      after: shown(after, (x) => x.toFixed(2)),
    };
    return { lossUnit: 'nats per token', unit: 'tokens', second };
  }
  if (s.accuracy !== null) {
    const second = {
      name: 'accuracy',
      before: shown(s.accuracy.before, percent),
      after: shown(s.accuracy.after, percent),
    };
    if (s.dpo !== undefined) return { ...DPO_UNITS, second: { ...second, name: 'reward accuracy' } };
    return s.external === undefined
      ? { lossUnit: 'nats per example', unit: 'examples', second }
      : { lossUnit: AS_MEASURED, unit: s.external.unit, second };
  }
  if (s.dpo !== undefined) return { ...DPO_UNITS, second: null };
  if (s.external !== undefined) return { lossUnit: AS_MEASURED, unit: s.external.unit, second: null };
  return { lossUnit: 'mean squared error / variance of the target', unit: 'examples', second: null };
}

const DPO_UNITS = { lossUnit: 'nats per preference pair', unit: 'tokens' } as const;

/** Only an external model's training loop knows what its loss means. */
const AS_MEASURED = 'as measured by the islands';

export const describeLimitedLoss = ({ parts, unlimitedLoss }: LimitedLoss): string =>
  `${count(parts, 'unconfirmed outlier')} limited to half or twice the median (without the limit: ${lossFigure(unlimitedLoss, 4)})`;

/** The loss that a report shows first. */
export interface Headline {
  readonly name: 'validation loss' | 'training loss';
  readonly before: number | null;
  readonly after: number | null;
  /** The unit of the loss, and the data that it was measured on. */
  readonly of: string;
}

/** The validation loss or, if there was no validation, the training loss that islands reported. */
export function headlineOf(
  s: Pick<
    Summary,
    | 'validationLoss'
    | 'trainingLoss'
    | 'perplexity'
    | 'accuracy'
    | 'external'
    | 'personal'
    | 'privateData'
    | 'dpo'
    | 'isLossUnconfirmed'
    | 'lossMeasuredBy'
  >,
): Headline {
  const { before, after, limited } = s.validationLoss;
  const { trainingLoss = null } = s;
  // Without any score, the summary does not tell a classifier from a regression, so no unit is named.
  if (before === null && after === null && trainingLoss === null && s.privateData === true)
    return { name: 'validation loss', before, after, of: 'unknown, because no site sent a score' };
  if (before !== null || after !== null || trainingLoss === null)
    return {
      name: 'validation loss',
      before,
      after,
      of: `${qualityOf(s).lossUnit}, on held-out data of ${s.personal === undefined ? (s.privateData !== true ? 'the run' : s.lossMeasuredBy?.host ? 'the host' : 'its sites') : 'each island, by its own model'}${limited === undefined ? '' : `; ${describeLimitedLoss(limited)}`}${s.isLossUnconfirmed ? '; unconfirmed' : ''}`,
    };
  return {
    name: 'training loss',
    before: null,
    after: trainingLoss,
    of: 'mean over islands; the run had no validation',
  };
}

/** The cause and the remedy of a divergence, as two lines. Empty for other runs. */
export const divergenceLines = ({ diverged }: Pick<Summary, 'diverged'>): readonly string[] =>
  diverged === undefined ? [] : [`${diverged.what.replace(/^t/, 'T')}.`, `${diverged.remedy}.`];

type Counts = Partial<Pick<Summary, 'steps' | 'work'>>;

/** One line for each return to an earlier step. */
export const rollbackLines = (s: Pick<Summary, 'rollbacks'> & Counts): readonly string[] =>
  (s.rollbacks ?? []).map(({ fromStep, toStep, reason }) => {
    const [from, to] = [fromStep, toStep].map(summaryStepScale(s));
    return `The run returned from step ${from} to step ${to}: ${reason}.`;
  });

/** A validation loss above this multiple of its minimum counts as overfitting rather than noise. */
const OVERFIT_RATIO = 1.01;

function bestModelNotice(
  { step, lastLoss }: NonNullable<Summary['best']>,
  before: number | null,
  after: number,
  lowest: Summary['lowestLoss'],
  at: StepScale,
): string {
  const later =
    lastLoss === null || lastLoss <= after ? '' : `; by the end the loss had risen to ${lossFigure(lastLoss, 4)}`;
  const isWorse = before !== null && after > OVERFIT_RATIO * before;
  const advice = isWorse ? '; it is worse than the initial model: a lower learning rate or more data may help' : '';
  if (later === '' && lowest != null && lowest.step > 0 && lowest.step < step && lowest.loss < after)
    return `the saved model is the last one; the lower loss at step ${at(lowest.step)}, ${lossFigure(lowest.loss, 4)}, is within the noise of the validation data${advice}`;
  return `the saved model is the best checkpoint, from step ${at(step)}${later}${advice}`;
}

/** Names the step of the best model, or warns if the validation loss has risen from its minimum. Otherwise null. */
export function overfittingNotice({
  lowestLoss,
  validationLoss,
  diverged,
  best,
  privacy,
  examplePrivacy,
  ...counts
}: Pick<Summary, 'lowestLoss' | 'validationLoss' | 'diverged' | 'best' | 'privacy' | 'examplePrivacy'> & Counts):
  | string
  | null {
  const at = summaryStepScale(counts);
  // The run's other losses are the islands', so only theirs can be compared.
  const { before, after } = validationLoss.onIslands ?? validationLoss;
  if (best !== undefined && after !== null) return bestModelNotice(best, before, after, lowestLoss, at);
  if (diverged !== undefined || lowestLoss == null || after === null || after <= OVERFIT_RATIO * lowestLoss.loss)
    return null;
  const noise = (privacy ?? examplePrivacy) === undefined ? '' : 'less privacy noise, ';
  return `the loss was lowest at step ${at(lowestLoss.step)}, ${lossFigure(lowestLoss.loss, 4)}, and has risen since: ${noise}early stopping (stop.patience), a lower learning rate or more data may help`;
}

/** The part of {@link overfittingNotice} that calls for other settings. Otherwise null. */
export function overfittingWarning(s: Parameters<typeof overfittingNotice>[0]): string | null {
  if (s.best === undefined) return overfittingNotice(s)?.replace(/^t(.*)$/, 'T$1.') ?? null;
  const { before, after } = s.validationLoss.onIslands ?? s.validationLoss;
  return before !== null && after !== null && after > OVERFIT_RATIO * before
    ? 'The saved model is worse than the initial one. A lower learning rate or more data may help.'
    : null;
}

export const suspensionLines = (s: Pick<Summary, 'suspensions'> & Counts): readonly string[] =>
  (s.suspensions ?? []).map(
    ({ island, step, reason }) => `${island} was suspended at step ${summaryStepScale(s)(step)}: ${reason}.`,
  );

/** Who has measured the final loss, unless it is the usual mean of several islands. */
export function measurerOf({ lossMeasuredBy: by }: Pick<Summary, 'lossMeasuredBy'>): string | undefined {
  if (by === undefined || by.islands.length > 1) return undefined;
  return by.host ? 'the host' : `${sanitized(by.islands[0] ?? '')} alone`;
}
