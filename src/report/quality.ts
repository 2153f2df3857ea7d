import type { LimitedLoss } from '../coordinator/evaluation-state.ts';
import { count, percent } from '../util/format.ts';
import type { Summary } from './records.ts';

/** How good a model is, in the words of its kind: perplexity for text, accuracy for classes, neither for numbers and for models that only PyTorch knows. */
export interface Quality {
  readonly lossUnit: string;
  /** What the model is shown one of at a time. */
  readonly unit: 'tokens' | 'examples';
  readonly second: { readonly name: string; readonly before: string; readonly after: string } | null;
}

export function qualityOf(s: Pick<Summary, 'perplexity' | 'accuracy' | 'external'>): Quality {
  const shown = (value: number | null, format: (x: number) => string): string => (value === null ? '–' : format(value));
  if (s.perplexity !== null) {
    const { before, after } = s.perplexity;
    const second = {
      name: 'perplexity',
      before: shown(before, (x) => x.toFixed(1)),
      after: shown(after, (x) => x.toFixed(2)),
    };
    return { lossUnit: 'nats a token', unit: 'tokens', second };
  }
  if (s.accuracy !== null) {
    const second = {
      name: 'right',
      before: shown(s.accuracy.before, percent),
      after: shown(s.accuracy.after, percent),
    };
    return s.external === undefined
      ? { lossUnit: 'nats an example', unit: 'examples', second }
      : { lossUnit: AS_MEASURED, unit: s.external.unit, second };
  }
  if (s.external !== undefined) return { lossUnit: AS_MEASURED, unit: s.external.unit, second: null };
  return { lossUnit: 'mean squared error / variance of the target', unit: 'examples', second: null };
}

/** What a loss is a loss of only the loops of its islands know. */
const AS_MEASURED = 'as its islands measure it';

export const limitedWords = ({ parts, unlimitedLoss }: LimitedLoss): string =>
  `${count(parts, 'unconfirmed outlier')} limited to half or twice the median (without the limit: ${unlimitedLoss.toFixed(4)})`;

/** The loss that a report begins with. */
export interface Headline {
  readonly name: 'validation loss' | 'training loss';
  readonly before: number | null;
  readonly after: number | null;
  /** In which unit, and on what. */
  readonly of: string;
}

/** Of held-out data; where nobody has measured them, what the islands say of their training. */
export function headlineOf(
  s: Pick<
    Summary,
    'validationLoss' | 'trainingLoss' | 'perplexity' | 'accuracy' | 'external' | 'personal' | 'privateData'
  >,
): Headline {
  const { before, after, limited } = s.validationLoss;
  const { trainingLoss = null } = s;
  if (before !== null || after !== null || trainingLoss === null)
    return {
      name: 'validation loss',
      before,
      after,
      of: `${qualityOf(s).lossUnit}, on held-out data of ${s.personal === undefined ? (s.privateData === true ? 'its sites' : 'the run') : 'each island, by its own model'}${limited === undefined ? '' : `; ${limitedWords(limited)}`}`,
    };
  return {
    name: 'training loss',
    before: null,
    after: trainingLoss,
    of: 'mean of its islands; nobody has measured held-out data',
  };
}

/** More than what one validation differs from the next by. */
const RISEN = 1.01;

/** A sentence for a run that has been trained for too long; null where it was not. */
export function risenSince({
  lowestLoss,
  validationLoss,
}: Pick<Summary, 'lowestLoss' | 'validationLoss'>): string | null {
  const { after } = validationLoss;
  if (lowestLoss == null || after === null || after <= RISEN * lowestLoss.loss) return null;
  return `it was lowest at step ${lowestLoss.step}, ${lowestLoss.loss.toFixed(4)}, and has risen since: early stopping (stop.patience), a lower learning rate or more data may help`;
}
