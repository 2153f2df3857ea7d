import { brotliDecompressSync, gunzipSync, zstdDecompressSync } from 'node:zlib';
import {
  type AsyncBuffer,
  asyncBufferFromFile,
  type Compressors,
  type FileMetaData,
  parquetMetadataAsync,
  parquetReadObjects,
  parquetSchema,
  type RowGroup,
} from 'hyparquet';
import { compressors } from 'hyparquet-compressors';
import { HelioError } from '../util/errors.ts';

/** Parquet, read one row group and only the needed columns at a time, so that a file may be larger than memory. */

/** Most bytes that one page, and the wanted columns of one row group, may unpack to. */
const MAX_PAGE_BYTES = 2 ** 29;
const MAX_GROUP_BYTES = 2 ** 31;
/** Most rows of a group, and values in one of its columns: a header's claims decide what is allocated. */
const MAX_GROUP_ROWS = 2 ** 24;

/**
 * Decompressors that unpack no more than `budgetBytes` together, whatever a page's header claims.
 *
 * @throws Error when a page claims, or is, more
 */
export function boundedCompressors(budgetBytes = MAX_GROUP_BYTES): Compressors {
  let left = budgetBytes;
  const bounded: Compressors = {};
  for (const [codec, decompress] of Object.entries({ ...compressors, ...NATIVE })) {
    bounded[codec as keyof Compressors] = (input, bytes) => {
      left -= bytes;
      if (!(bytes >= 0 && bytes <= MAX_PAGE_BYTES && left >= 0))
        throw new Error(
          `a page or row group unpacks to more than ${MAX_PAGE_BYTES / 2 ** 20} or ${budgetBytes / 2 ** 20} MiB`,
        );
      return decompress(input, bytes);
    };
  }
  return bounded;
}

/** Node's own: they stop where the output is longer than the header says. */
const NATIVE: Compressors = {
  GZIP: (input, bytes) => gunzipSync(input, { maxOutputLength: Math.max(1, bytes) }),
  BROTLI: (input, bytes) => brotliDecompressSync(input, { maxOutputLength: Math.max(1, bytes) }),
  ZSTD: (input, bytes) => zstdDecompressSync(input, { maxOutputLength: Math.max(1, bytes) }),
};

/**
 * Rows as lines of JSON, with those of the wanted columns that there are.
 *
 * @param select picks the columns from all that the file has; by default those named in `wanted`
 * @throws HelioError HELIO-1003 when it has none of the columns
 * @throws Error when it is no Parquet, or has a group that is too large
 */
export async function* parquetLines(
  file: string,
  wanted: readonly string[],
  select = (all: readonly string[]): readonly string[] => wanted.filter((name) => all.includes(name)),
): AsyncGenerator<string> {
  const buffer = await asyncBufferFromFile(file);
  const metadata = await parquetMetadataAsync(buffer);
  const all = parquetSchema(metadata).children.map(({ element }) => element.name);
  const columns = [...select(all)];
  if (columns.length === 0)
    throw new HelioError(
      'HELIO-1003',
      `The corpus file ${file} has no column ${wanted.join(', ')}; it has ${all.slice(0, 20).join(', ')}.`,
      'Say which column is the text: data.field.',
    );
  let row = 0;
  for (const [number, group] of metadata.row_groups.entries()) {
    const rows = boundedRows(group, number, MAX_GROUP_BYTES, columns);
    const records = await parquetReadObjects({
      file: buffer,
      metadata,
      columns,
      rowStart: row,
      rowEnd: row + rows,
      compressors: boundedCompressors(),
    });
    row += rows;
    for (const record of records) yield `${JSON.stringify(record, plain)}\n`;
  }
}

/** @throws Error when these columns of a row group claim to be larger than the limits */
export function checkRowGroup(metadata: FileMetaData, index: number, columns: readonly string[]): void {
  boundedRows(metadata.row_groups[index]!, index, MAX_GROUP_BYTES, columns);
}

/** The lines that {@link parquetLines} gives for one row group, which {@link checkRowGroup} has accepted. */
export async function rowGroupLines(
  file: AsyncBuffer,
  metadata: FileMetaData,
  index: number,
  columns: readonly string[],
): Promise<readonly string[]> {
  const rowStart = metadata.row_groups.slice(0, index).reduce((sum, group) => sum + Number(group.num_rows), 0);
  const rowEnd = rowStart + Number(metadata.row_groups[index]!.num_rows);
  const options = { file, metadata, columns: [...columns], rowStart, rowEnd, compressors: boundedCompressors() };
  return (await parquetReadObjects(options)).map((record) => `${JSON.stringify(record, plain)}\n`);
}

/** The names of a table's columns and its number of rows, from the footer alone. @throws Error when it is no Parquet */
export async function parquetShape(file: string): Promise<{ readonly columns: string[]; readonly rowCount: number }> {
  const metadata = await parquetMetadataAsync(await asyncBufferFromFile(file));
  const columns = parquetSchema(metadata).children.map(({ element }) => element.name);
  return { columns, rowCount: Number(metadata.num_rows) };
}

/**
 * Whole rows of a table, all of which are held in memory.
 *
 * @throws Error when it is no Parquet, or larger than `mostBytes` or 2^24 rows
 */
export async function parquetRows(file: string, mostBytes: number): Promise<readonly Record<string, unknown>[]> {
  const buffer = await asyncBufferFromFile(file);
  const metadata = await parquetMetadataAsync(buffer);
  const groups = metadata.row_groups.map((group, number) => boundedRows(group, number, mostBytes));
  const rows = groups.reduce((sum, count) => sum + count, 0);
  if (rows > MAX_GROUP_ROWS)
    throw new Error(`it has ${rows} rows, and a table has ${MAX_GROUP_ROWS} at most: leave some out`);
  return parquetReadObjects({ file: buffer, metadata, compressors: boundedCompressors(mostBytes) });
}

/** @param columns those that are wanted; left out, all @returns rows of the group @throws Error when it claims more than its bounds */
function boundedRows(group: RowGroup, number: number, mostBytes: number, columns?: readonly string[]): number {
  const wanted = group.columns.flatMap(({ meta_data: meta }) =>
    meta !== undefined && columns?.includes(meta.path_in_schema[0]!) !== false ? [meta] : [],
  );
  const rows = Number(group.num_rows);
  const values = Math.max(0, ...wanted.map((meta) => Number(meta.num_values)));
  const bytes = wanted.reduce((sum, meta) => sum + Number(meta.total_uncompressed_size), 0);
  if (rows >= 0 && rows <= MAX_GROUP_ROWS && values <= MAX_GROUP_ROWS && bytes <= mostBytes) return rows;
  throw new Error(
    `its row group ${number} has ${rows} rows, ${values} values in a column and ${bytes} bytes, and ${MAX_GROUP_ROWS} rows, as many values and ${mostBytes} bytes are the most: write it with smaller row groups`,
  );
}

/** JSON has no integers of 64 bits. */
const plain = (_: string, value: unknown): unknown => (typeof value === 'bigint' ? Number(value) : value);
