/** Finds copies of rows. On both sides of a split, they make validation reward memorizing them. */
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
 * Each row's key if it has copies, and otherwise NaN. With few distinct values, unrelated rows of a table are often
 * equal. New rows will be too, so they belong on both sides. So does an input that is too common to be held out.
 *
 * @param keys the hash of each row's input
 * @param share the fraction of the rows to hold out
 */
export function copyGroups(
  keys: Float64Array,
  share: number,
  columns?: () => Iterable<ArrayLike<number>>,
): Float64Array {
  const counts = countsOf(keys);
  const chances =
    columns !== undefined && counts.some((each) => each > 1) ? chancesOf(keys.length, columns()) : undefined;
  const isCopy = (row: number): boolean =>
    counts[row]! > 1 && counts[row]! <= share * keys.length && (chances?.[row] ?? 0) * keys.length < 1;
  return keys.map((key, row) => (isCopy(row) ? key : Number.NaN));
}

/**
 * For the rules that leave copies on both sides: DP-SGD's, and those of stored runs.
 *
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

/** The expected number of rows that equal another one. */
const repeatedByChance = (count: number, columns: Iterable<ArrayLike<number>>): number =>
  chancesOf(count, columns).reduce((sum, chance) => sum + 1 - (1 - chance) ** (count - 1), 0);

/** For each row, the probability that another row equals it, if the columns were independent. */
function chancesOf(count: number, columns: Iterable<ArrayLike<number>>): Float64Array {
  const chances = new Float64Array(count).fill(1);
  for (const column of columns) for (const [row, equal] of countsOf(column).entries()) chances[row]! *= equal / count;
  return chances;
}
