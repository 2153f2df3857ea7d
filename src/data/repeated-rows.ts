/** Warns of copies of rows, which a split puts on both sides, so that validation rewards memorizing them. */
import { integer } from '../util/format.ts';

/** Rows that have a copy, beyond those expected by chance, from which a warning is given. */
const MIN_SHARE = 0.1;
const MIN_ROWS = 20;

function countsOf(values: ArrayLike<number>): Uint32Array {
  const counts = new Map<number, number>();
  for (let i = 0; i < values.length; i++) counts.set(values[i]!, (counts.get(values[i]!) ?? 0) + 1);
  return Uint32Array.from(values, (value) => counts.get(value)!);
}

/**
 * @param keys the hash of each row's content
 * @param columns for a table. With few distinct values, unrelated rows are often equal, which does no harm.
 */
export function repeatedRowNotices(
  keys: Float64Array,
  noun: 'rows' | 'images',
  columns?: Iterable<ArrayLike<number>>,
): readonly string[] {
  const count = keys.length;
  const repeated = keys.toSorted().filter((key, i, all) => key === all[i - 1] || key === all[i + 1]).length;
  const limit = Math.max(MIN_ROWS, MIN_SHARE * count);
  if (repeated < limit || (columns !== undefined && repeated - repeatedByChance(count, columns) < limit)) return [];
  return [
    `${integer(repeated)} of ${integer(count)} ${noun} are equal to another one. Copies in both the training and the held-out data make metrics too optimistic: if they are the same records, remove the duplicates.`,
  ];
}

/** The expected number of rows that equal another one, if the columns were independent. */
function repeatedByChance(count: number, columns: Iterable<ArrayLike<number>>): number {
  const chances = new Float64Array(count).fill(1);
  for (const column of columns) for (const [row, equal] of countsOf(column).entries()) chances[row]! *= equal / count;
  return chances.reduce((sum, chance) => sum + 1 - (1 - chance) ** (count - 1), 0);
}
