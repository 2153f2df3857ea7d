/** The defaults of a table run. They follow from its number of rows and its task (see docs/results/training.md). */
import type { RunFile } from '../../../exchange/protocol/run-file/run-file.ts';
import { integer } from '../../../util/format.ts';
import { because, type Choices, interpolate, twoDigits } from './choice.ts';
import type { Facts } from './facts.ts';
import { SMALL_BATCH, TABLE_INNER, usesTableInner } from './table-defaults.ts';

/** Up to this many training rows, a table keeps {@link TABLE_INNER}. */
export const MAX_SMALL_ROWS = 128;
/** The smallest table for which the defaults were tuned. One with fewer rows gets no piecewise-linear encoding. */
export const MIN_TUNED_ROWS = 200;
const MAX_WEIGHT_DECAY = 10;
/** Weight decay is a prior, so its share of the loss falls as 1 / rows. Class labels are noisier than numbers. */
const BY_TASK = {
  classification: { decayTimesRows: 4_000, dropout: 0.3 },
  regression: { decayTimesRows: 2_000, dropout: 0.05 },
} as const;

export const followsTableSize = ({ data, model, inner, outer }: RunFile): boolean =>
  data !== undefined &&
  'table' in data &&
  !data.private &&
  model.architecture === 'mlp' &&
  usesTableInner(inner, outer);

export function tableSizeDefaults(file: RunFile, { data, hasBegun }: Facts): Choices {
  if (data === undefined || hasBegun || !followsTableSize(file)) return [];
  const { training: rows, task = 'classification' } = data;
  const { decayTimesRows, dropout } = BY_TASK[task];
  const blend = (small: number, tuned: number): number =>
    interpolate(rows, [MAX_SMALL_ROWS, MIN_TUNED_ROWS], [small, tuned]);
  const reason = `tuned for ${task} on ${integer(rows)} rows`;
  return [
    because(reason, '', { batch: Math.round(blend(SMALL_BATCH, interpolate(rows, [10_000, 20_000], [128, 256]))) }),
    because(reason, 'inner', {
      rate: twoDigits(blend(TABLE_INNER.rate, 0.01)),
      weightDecay: twoDigits(blend(TABLE_INNER.weightDecay, Math.min(MAX_WEIGHT_DECAY, decayTimesRows / rows))),
      dropout: twoDigits(blend(TABLE_INNER.dropout, dropout)),
    }),
  ];
}
