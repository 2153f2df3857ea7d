import type { Cell } from './cells.ts';

/** Column names from the header rows that pandas writes for a MultiIndex. */

const AGGREGATE = /^(?:mean|median|sum|min|max|std|var|count|size|nunique|first|last)$/;

/**
 * pandas repeats a group's name above each of its columns, and puts the names of the index in a third row.
 *
 * @param rows the first rows of the file
 * @param isHeading whether the second row has words where the data have numbers
 * @param isExpected whether the caller needs a column of this name
 * @returns the names and how many rows they take; undefined if the rows are not such a header
 */
export function multiIndexHeader(
  rows: readonly (readonly Cell[])[],
  isHeading: boolean,
  isExpected: (name: string) => boolean,
): { readonly names: readonly string[]; readonly rowCount: number } | undefined {
  const [top, sub, third = []] = rows.map((cells) => cells.map(String));
  if (top === undefined || sub?.length !== top.length) return undefined;
  const indexWidth = top.findIndex((name, i) => i > 0 && name !== '');
  const hasIndexRow = third.length === top.length && third.every((cell, i) => (cell !== '') === i < indexWidth);
  // A group heading above several columns is one merged cell in a workbook, so repeat it for each.
  if (hasIndexRow) for (let i = indexWidth + 1; i < top.length; i++) top[i] ||= top[i - 1]!;
  const hasGroups = top.some((name, i) => name !== '' && name === top[i - 1]);
  if (!(hasGroups ? isHeading || hasIndexRow : isHeading && hasIndexRow && top[0] === '')) return undefined;
  const [topUses, subUses] = [Map.groupBy(top, (name) => name), Map.groupBy(sub, (name) => name)];
  const names = top.map((group, i) => {
    const name = sub[i]!.replace(/^Unnamed: \d+_level_\d+$/, '');
    if (hasIndexRow && i < indexWidth) return third[i]!;
    if (name === '' || group === '') return group || name;
    const isAlone = topUses.get(group)!.length === 1;
    if (isAlone && !isExpected(name) && (AGGREGATE.test(name) || isExpected(group))) return group;
    return subUses.get(name)!.length > 1 || AGGREGATE.test(name) || /^\d/.test(name) ? `${group} ${name}` : name;
  });
  const named = names.filter((name) => name !== '');
  return new Set(named).size === named.length ? { names, rowCount: hasIndexRow ? 3 : 2 } : undefined;
}
