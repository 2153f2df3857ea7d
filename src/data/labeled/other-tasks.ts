/** Recognizes the data of tasks that would otherwise be mistaken for those of a classifier. */

import { type TablePart, unusable } from '../tables/table-parts.ts';

const SAMPLE_ROWS = 200;
const EMBEDDING_COLUMNS = /^(positives?|pos|negatives?|neg)(_\d+)?$/i;
const OWN_LOOP = 'Train it in your own PyTorch loop (docs/guides/pytorch.md).';

function listIn(cell: unknown): readonly unknown[] | undefined {
  if (Array.isArray(cell)) return cell;
  return typeof cell === 'string' && /^\[.*\]$/s.test(cell)
    ? (cell.match(/'[^']*'|"[^"]*"|[\w.-]+/g) ?? [])
    : undefined;
}

/** Whether each row's list has one tag per word of another column. Unlike a row's labels, tags repeat. */
function hasWordTags(part: TablePart, target: string): boolean {
  const tags = (part.column(target) ?? []).slice(0, SAMPLE_ROWS).map(listIn);
  if (!tags.some((list) => list !== undefined && new Set(list).size < list.length)) return false;
  const wordsIn = (cell: unknown): number => (listIn(cell) ?? String(cell).trim().split(/\s+/)).length;
  return part.header.some((name) => {
    const cells = part.column(name)!;
    const aligned = tags.filter((list, row) => list?.length === wordsIn(cells[row]));
    return name.toLowerCase() !== target.toLowerCase() && 2 * aligned.length > tags.length;
  });
}

/**
 * @param targets the columns of the labels, if the run file names them or one has a usual name
 * @throws HelioError HELIO-1003
 */
export function refuseOtherTasks(part: TablePart, targets: readonly string[]): void {
  const tags = (targets.length > 0 ? targets : part.header.filter((name) => /tags$/i.test(name))).find((name) =>
    hasWordTags(part, name),
  );
  if (tags !== undefined)
    throw unusable(part.file, `${tags} has one tag per word, and token classification is not supported`, OWN_LOOP);
  const isText = (cell: unknown): boolean => /\p{L}\s+\p{L}/u.test(String(cell));
  const paired = part.header.find((name) => EMBEDDING_COLUMNS.test(name) && isText(part.column(name)![0]));
  if (targets.length === 0 && paired !== undefined)
    throw unusable(
      part.file,
      `${paired} holds the texts of contrastive pairs, and embedding models are not supported`,
      OWN_LOOP,
    );
}
