import { type Cell, foldName, isMissingNumber } from './cells.ts';
import { type DecimalMark, numberReadings } from './numbers.ts';

/** Recognizes subtotals and totals anywhere in a table by their arithmetic, because a label alone may be a category. */

interface Row {
  readonly cells: readonly Cell[];
}

/** "Subtotal", "North Total", "Total général", "Nord Ergebnis", and "All" of a pandas pivot table. */
const TOTAL_LABEL =
  /(?:^|\s)(?:(?:sub-?|sous-)?tota(?:ls?|le|al)|sum(?:me|a)?|somme|zwischensumme|gesamt\w*|insgesamt|ergebnis)(?:$|[\s:])|^all$/i;
const LABEL_COLUMNS = 3;
const MARKS = ['.', ','] as const;

const labelOf = ({ cells }: Row): Cell | undefined =>
  cells.find((cell, i) => i < LABEL_COLUMNS && typeof cell === 'string' && TOTAL_LABEL.test(cell));

/** Whether a row has numbers and a short label that ends like that of a total. "Total knee replacement" does not. */
export function isLabeledTotal(row: Row): boolean {
  const label = labelOf(row);
  return (
    label !== undefined &&
    /^(?:\S+ ){0,2}(?:(?:sub-?|sous-)?totals?|(?:zwischen|gesamt)?summe|(?:gesamt)?ergebnis):?$|^sub-?total\W/i.test(
      String(label),
    ) &&
    row.cells.some((cell) => numberReadings(cell) !== undefined)
  );
}

/** In how many columns `row` is the sum of two or more nonzero numbers of `parts`; 0 if any of its numbers is not the sum. */
function summedColumns(row: Row, parts: readonly Row[], mark: DecimalMark): number {
  let count = 0;
  let reaching = parts;
  for (const [i, cell] of row.cells.entries()) {
    const total = numberReadings(cell)?.[mark];
    if (total === undefined) continue;
    // A wide row of totals may stand below many short rows.
    reaching = reaching.filter(({ cells }) => cells.length > i);
    const terms = reaching.map(({ cells }) => numberReadings(cells[i])?.[mark] ?? 0).filter((term) => term !== 0);
    const sum = terms.reduce((a, b) => a + b, 0);
    // Allow for rounding when recognizing a totals row: spreadsheets add exact values but export rounded ones.
    const decimals = new RegExp(`[${mark}](\\d+)`).exec(String(cell))?.[1]?.length;
    const rounding = decimals === undefined ? 0 : Math.sqrt(terms.length) * 10 ** -decimals;
    if (!(Math.abs(sum - total) <= Math.min(rounding, 0.01 * Math.abs(total)) + 1e-9 * Math.abs(total))) return 0;
    if (terms.length > 1) count++;
  }
  return count;
}

const evidence = (row: Row, parts: readonly Row[]): number =>
  Math.max(...MARKS.map((mark) => summedColumns(row, parts, mark)));

/** Whether the subtotal of a group of one row repeats that row's numbers. */
const repeats = (row: Row, [only, ...others]: readonly Row[]): boolean =>
  only !== undefined &&
  others.length === 0 &&
  row.cells.every((cell, i) => numberReadings(cell) === undefined || cell === only.cells[i]);

/**
 * The rows that add up other rows: labeled ones that sum the group above, the group below or the whole table, and a last
 * row without a label that sums the whole table. A label counts only if all rows with that label add up.
 */
export function totalRows<T extends Row>(rows: readonly T[]): readonly T[] {
  const labeled = rows.flatMap((row, at) => (labelOf(row) === undefined ? [] : [at]));
  if (labeled.length === 0) {
    const last = rows.at(-1);
    const isBare =
      last?.cells.includes('') && last.cells.every((cell) => isMissingNumber(cell) || numberReadings(cell));
    return last !== undefined && isBare && rows.length > 3 && evidence(last, rows.slice(0, -1)) > 1 ? [last] : [];
  }
  const data = rows.filter((row) => labelOf(row) === undefined);
  const keyOf = (at: number): string => foldName(String(labelOf(rows[at]!)));
  const categories = new Set<string>();
  let isProven = false;
  for (const [k, at] of labeled.entries()) {
    if (categories.has(keyOf(at))) continue;
    const groups = [rows.slice((labeled[k - 1] ?? -1) + 1, at), rows.slice(at + 1, labeled[k + 1])];
    if (at === 0 || at === rows.length - 1) groups.push(data);
    if (groups.some((group) => evidence(rows[at]!, group) > 0)) isProven = true;
    else if (!repeats(rows[at]!, groups[0]!)) categories.add(keyOf(at));
  }
  const totals = labeled.filter((at) => !categories.has(keyOf(at)));
  // Require most labeled rows to be true sums: among many rows containing "total", a few add up by chance.
  return isProven && totals.length > labeled.length / 2 ? totals.map((at) => rows[at]!) : [];
}
