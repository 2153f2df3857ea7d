import { type AsyncBuffer, type FileMetaData, parquetMetadataAsync, parquetSchema } from 'hyparquet';
import { HelioError } from '../../util/errors.ts';
import { cacheKeyOf } from '../loading/hub-dataset-files.ts';
import type { NamedFields } from '../named-fields.ts';
import { checkRowGroup, rowGroupLines } from '../parquet.ts';
import { noColumn } from '../text/field-advice.ts';
import { fieldsNamed, MESSAGES, namesOf, TEXT } from '../text/field-names.ts';
import { columnsToRead } from '../text/records.ts';
import type { DatasetFile } from './dataset-client.ts';

/** Reads single row groups of remote Parquet files by byte ranges, in an order that samples the whole split. */

/** Bytes `start` to `end` (exclusive) of a file. */
export type ReadRange = (file: DatasetFile, start: number, end: number) => Promise<Uint8Array>;

export interface RemoteRowGroup {
  readonly file: DatasetFile;
  /** The Parquet row group's index within its file, from 0. */
  readonly index: number;
  readonly rows: number;
  /** The row group's share of the file's size, estimated from the row counts. */
  readonly parquetBytes: number;
  readonly columns: readonly string[];
  /** The file's other columns, which are not downloaded. */
  readonly unreadColumns?: readonly string[];
  /** Whether no row group follows. */
  readonly isLast: boolean;
  /** Fetches the text columns, and returns the rows as lines of JSON. */
  lines(): Promise<readonly string[]>;
}

/** Files that are read round-robin. Their footers are held in memory. */
const INTERLEAVED_FILES = 32;
const FOOTER_GUESS_BYTES = 2 ** 16;
const MAX_FOOTER_BYTES = 2 ** 27;
const MAX_GROUP_BYTES = 2 ** 31;

/**
 * All non-empty row groups: files are shuffled, and 32 at a time are read round-robin, each in shuffled order. The
 * order depends only on paths and footers. **It must never change**: runs store only positions in it.
 *
 * @throws HelioError HELIO-1003 when a file is not Parquet or has no text column
 */
export async function* sampleRowGroups(
  files: readonly DatasetFile[],
  field: NamedFields | undefined,
  read: ReadRange,
): AsyncGenerator<RemoteRowGroup> {
  const waiting = shuffled(files, (file) => [file.path]);
  const open: Omit<RemoteRowGroup, 'isLast'>[][] = [];
  const openNext = async (): Promise<void> => {
    const file = waiting.shift()!;
    const groups = await explained(file, () => rowGroupsOf(file, field, read));
    if (groups.length > 0) open.push(shuffled(groups, ({ index }) => [file.path, index]));
  };
  while (waiting.length + open.length > 0) {
    const isRoom = waiting.length > 0 && open.length < INTERLEAVED_FILES;
    const before = open.length;
    if (isRoom) await openNext();
    if (isRoom && open.length === before) continue;
    // Files are opened lazily: a Parquet footer is fetched only when that file's first row group is needed.
    const groups = isRoom ? open.pop()! : open.shift()!;
    const group = groups.shift()!;
    if (groups.length > 0) open.push(groups);
    yield { ...group, isLast: waiting.length + open.length === 0 };
  }
}

function shuffled<T>(items: readonly T[], identify: (item: T) => readonly unknown[]): T[] {
  const keyed = items.map((item) => ({ item, key: cacheKeyOf(...identify(item)) }));
  return keyed.sort((a, b) => (a.key < b.key ? -1 : 1)).map(({ item }) => item);
}

/** Stored positions depend on the length of lines, so a data set that text reader 3 could read keeps its columns. */
function hubColumnsOf(all: readonly string[], field: NamedFields | undefined): readonly string[] {
  const [fields, { prompts, completions }] = [fieldsNamed(all), namesOf(3)];
  const hadLayout = fields.has([...TEXT, ...MESSAGES]) || (fields.has(prompts) && fields.has(completions));
  return columnsToRead(all, field, typeof field === 'string' || (field === undefined && hadLayout) ? 3 : undefined);
}

async function rowGroupsOf(file: DatasetFile, field: NamedFields | undefined, read: ReadRange) {
  const footer: AsyncBuffer = {
    byteLength: file.size,
    async slice(start, end = file.size) {
      if (!(start >= 0 && start < end && end - start <= MAX_FOOTER_BYTES)) throw new Error('its footer is invalid');
      return new Uint8Array(await read(file, start, end)).buffer;
    },
  };
  const metadata = await parquetMetadataAsync(footer, { initialFetchSize: FOOTER_GUESS_BYTES });
  const all = parquetSchema(metadata).children.map(({ element }) => element.name);
  const columns = hubColumnsOf(all, field);
  if (columns.length === 0) throw noColumn(`The data set's file ${shownPath(file)}`, all, field);
  const unreadColumns = all.filter((name) => !columns.includes(name));
  const groups = metadata.row_groups.map((group, index) => ({
    file,
    index,
    rows: Number(group.num_rows),
    parquetBytes: (file.size * Number(group.num_rows)) / Number(metadata.num_rows),
    columns,
    unreadColumns,
    lines: () =>
      explained(file, async () => {
        checkRowGroup(metadata, index, columns);
        return rowGroupLines(await fetchColumns(file, metadata, index, columns, read), metadata, index, columns);
      }),
  }));
  return groups.filter(({ rows }) => rows > 0);
}

/** Fetches the column chunks before decoding begins, with one request for each run of adjacent chunks. */
async function fetchColumns(
  file: DatasetFile,
  metadata: FileMetaData,
  index: number,
  columns: readonly string[],
  read: ReadRange,
): Promise<AsyncBuffer> {
  const ranges: { start: number; end: number }[] = [];
  for (const { meta_data: chunk } of metadata.row_groups[index]!.columns) {
    if (chunk === undefined || !columns.includes(chunk.path_in_schema[0]!)) continue;
    const start = Number(chunk.dictionary_page_offset || chunk.data_page_offset);
    const end = start + Number(chunk.total_compressed_size);
    if (!(start >= 0 && start < end && end <= file.size)) throw new Error('a column lies outside the file');
    if (ranges.at(-1)?.end === start) ranges.at(-1)!.end = end;
    else ranges.push({ start, end });
  }
  if (ranges.reduce((sum, { start, end }) => sum + end - start, 0) > MAX_GROUP_BYTES)
    throw new Error(`its row group ${index} has more than ${MAX_GROUP_BYTES} bytes`);
  const parts: { readonly at: number; readonly bytes: Uint8Array }[] = [];
  for (const { start, end } of ranges) parts.push({ at: start, bytes: await read(file, start, end) });
  return {
    byteLength: file.size,
    slice(start, end = file.size) {
      const part = parts.find(({ at, bytes }) => at <= start && end <= at + bytes.length);
      if (part === undefined) throw new Error(`bytes ${start} to ${end} belong to no text column`);
      return new Uint8Array(part.bytes.subarray(start - part.at, end - part.at)).buffer;
    },
  };
}

async function explained<T>(file: DatasetFile, work: () => Promise<T>): Promise<T> {
  try {
    return await work();
  } catch (cause) {
    if (cause instanceof HelioError) throw cause;
    throw new HelioError(
      'HELIO-1003',
      `The data set's file ${shownPath(file)} cannot be read as Parquet: ${(cause as Error).message.replace(/\.$/, '')}.`,
      'Choose another revision, or name the other files: hf://datasets/OWNER/NAME/GLOB.',
      { cause },
    );
  }
}

export const shownPath = ({ path }: Pick<DatasetFile, 'path'>): string => path.slice(0, 200).replace(/\p{C}/gu, '?');
