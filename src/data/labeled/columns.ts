/** Chooses the columns of a table that hold a classifier's input and its label, unless the run file names them. */
import { IMAGE_EXTENSION } from '../images/listing.ts';
import { listed, openTable, type TablePart, unusable } from '../tables/table-parts.ts';
import { columnAmong } from '../text/field-advice.ts';
import { CLASSIFIED_TEXTS, LABELS } from '../text/field-names.ts';

const TARGETS = [...LABELS, 'target', 'category', 'topic', 'outcome', 'y', 'score', 'rating'];
const PAIRS = [
  ['sentence1', 'sentence2'],
  ['premise', 'hypothesis'],
  ['text1', 'text2'],
  ['text_a', 'text_b'],
  ['text', 'text_pair'],
  ['question1', 'question2'],
  ['question', 'sentence'],
] as const;
const SAMPLE_ROWS = 200;

export const TABLE_FILE = /\.([ct]sv|xlsx|parquet|jsonl?|ndjson)(\.gz|\.zst)?$/i;

/**
 * Opens a table whose columns may not be named yet. A row of words looks like a header, so the first row counts as data
 * if it has no usual name, and has a path, a fraction, or a label that recurs below it.
 */
export async function openUnknownTable(files: readonly string[], targets: readonly string[]) {
  const parts = await openTable(files, targets);
  const { header, column } = parts[0]!;
  const isNamed = targets.length > 0 || columnAmong(header, [...TARGETS, ...CLASSIFIED_TEXTS]) !== undefined;
  const isCell = (name: string): boolean =>
    IMAGE_EXTENSION.test(name) || /^-?\d+\.\d+$/.test(name) || column(name)!.some((cell) => String(cell) === name);
  return isNamed || !header.some(isCell) ? parts : openTable(files, ['column1']);
}

const sampleOf = (part: TablePart, name: string): readonly string[] =>
  part
    .column(name)!
    .slice(0, SAMPLE_ROWS)
    .filter((cell) => typeof cell === 'string' && cell.trim() !== '') as string[];

/**
 * @param targets the columns that are known to be labels
 * @throws HelioError HELIO-1003 if no column fits
 */
export function inputColumnsOf(part: TablePart, input: 'text' | 'images', targets: readonly string[]): string[] {
  const header = part.header.filter((name) => columnAmong([name], targets) === undefined);
  const found = input === 'text' ? textColumns(part, header) : imageColumns(part, header);
  if (found.length > 0) return found;
  const otherModel =
    input === 'text'
      ? imageColumns(part, header).length > 0 && 'For its images, name a model such as microsoft/resnet-50.'
      : textColumns(part, header).length > 0 && 'For its texts, name a model such as answerdotai/ModernBERT-base.';
  throw unusable(
    part.file,
    `the base model reads ${input}, but no column holds ${input === 'text' ? 'sentences' : 'paths of image files'}; it has ${listed(part.header, 20)}`,
    `Name the column in data.${input === 'text' ? 'text' : 'image'}, and the label in data.target. ${otherModel || 'For other tables, remove the base model.'}`,
  );
}

function textColumns(part: TablePart, header: readonly string[]): string[] {
  const pair = PAIRS.map((names) => names.map((name) => columnAmong(header, [name]))).find((both) =>
    both.every(Boolean),
  );
  if (pair !== undefined) return pair as string[];
  const usual = columnAmong(header, CLASSIFIED_TEXTS);
  if (usual !== undefined) return [usual];
  // Scripts without spaces have long cells outside ASCII.
  const isProse = (cell: string): boolean => /\p{L}.*\s.*\p{L}|[^\0-\x7f]{4}/su.test(cell.slice(0, 1_000));
  const prose = header
    .map((name) => ({ name, cells: sampleOf(part, name) }))
    .filter(({ cells }) => 2 * cells.filter(isProse).length > cells.length);
  const size = ({ cells }: (typeof prose)[number]): number => cells.reduce((sum, cell) => sum + cell.length, 0);
  return prose
    .sort((a, b) => size(b) - size(a))
    .slice(0, 1)
    .map(({ name }) => name);
}

const imageColumns = (part: TablePart, header: readonly string[]): string[] =>
  header.filter((name) => sampleOf(part, name).some((cell) => IMAGE_EXTENSION.test(cell.trim()))).slice(0, 1);

/** The column that is named like a label, as a list of at most one. */
export const usualTargetOf = (part: TablePart): string[] => [columnAmong(part.header, TARGETS) ?? []].flat();

/** @throws HelioError HELIO-1003 unless a column has the name of a label, or only one is left beside the input */
export function targetColumnOf(part: TablePart, input: 'text' | 'images'): string {
  const [usual] = usualTargetOf(part);
  if (usual !== undefined) return usual;
  const inputs = inputColumnsOf(part, input, []);
  const others = part.header.filter((name) => !inputs.includes(name) && !part.unnamed.includes(name));
  if (others.length === 1) return others[0]!;
  throw unusable(
    part.file,
    others.length === 0
      ? `it has no label beside ${listed(inputs)}`
      : `any of ${listed(others, 20)} could be the label`,
    others.length === 0
      ? 'Add a column named label.'
      : 'Name it in data.target, as with --set data.target=COLUMN. For several labels per row, list their columns.',
  );
}
