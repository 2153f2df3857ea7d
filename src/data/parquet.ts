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
  type SchemaTree,
} from 'hyparquet';
import { orUndefined } from '../util/attempt.ts';
import { lazyPackage } from '../util/lazy-package.ts';
import type { TimeUnit } from './arrow-durations.ts';
import { durationUnits } from './arrow-durations.ts';
import { DataError } from './data-keys.ts';
import { JSON_PARSERS, rowJson } from './parquet-json.ts';

/** Reads Parquet one row group at a time, and only the needed columns, so that a file may be larger than memory. */

const codecs = lazyPackage<typeof import('hyparquet-compressors')>('hyparquet-compressors');

/** Maximum decompressed size of one page, and of the selected columns of one row group. */
const MAX_PAGE_BYTES = 2 ** 29;
const MAX_GROUP_BYTES = 2 ** 31;
/** Maximum rows per group and values per column. Allocations follow the untrusted header. */
const MAX_GROUP_ROWS = 2 ** 24;

/** Decompressors that throw once their total output exceeds `budgetBytes`, whatever the page headers claim. */
export function boundedCompressors(budgetBytes = MAX_GROUP_BYTES): Compressors {
  let left = budgetBytes;
  const bounded: Compressors = {};
  for (const [codec, decompress] of Object.entries({ ...codecs().compressors, ...NATIVE })) {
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

/** Node's zlib stops when the output exceeds the size in the header. */
const NATIVE: Compressors = {
  GZIP: (input, bytes) => gunzipSync(input, { maxOutputLength: Math.max(1, bytes) }),
  BROTLI: (input, bytes) => brotliDecompressSync(input, { maxOutputLength: Math.max(1, bytes) }),
  ZSTD: (input, bytes) => zstdDecompressSync(input, { maxOutputLength: Math.max(1, bytes) }),
};

/**
 * Yields the rows as JSON lines, with those of the wanted columns that exist.
 *
 * @param select picks from the file's columns; by default those named in `wanted`
 * @param isExact false for runs that began before version 5 of the text reader, which read every number as a double
 * @param shortens whether single-precision numbers get their own digits, as from version 6
 * @throws HelioError HELIO-1003 when the file has none of the columns
 * @throws Error when it is not Parquet, or a row group is too large
 */
export async function* parquetLines(
  file: string,
  wanted: readonly string[],
  select = (all: readonly string[]): readonly string[] => wanted.filter((name) => all.includes(name)),
  isExact = true,
  shortens = false,
): AsyncGenerator<string> {
  const buffer = await asyncBufferFromFile(file);
  const metadata = await parquetMetadataAsync(buffer);
  const schema = parquetSchema(metadata);
  const all = schema.children.map(({ element }) => element.name);
  const columns = [...select(all)];
  if (columns.length === 0)
    throw new DataError(
      'HELIO-1003',
      `The corpus file ${file} has no column ${wanted.join(', ')}; it has ${all.slice(0, 20).join(', ')}.`,
      ({ field }) => `Set ${field} to the text column.`,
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
      ...(isExact && { parsers: JSON_PARSERS }),
    });
    row += rows;
    for (const record of records)
      yield `${isExact ? rowJson(record, schema, shortens) : JSON.stringify(record, plain)}\n`;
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
  const schema = parquetSchema(metadata);
  return (await parquetReadObjects({ ...options, parsers: JSON_PARSERS })).map(
    (row) => `${rowJson(row, schema, true)}\n`,
  );
}

/** Reads column names and row count from the footer. @throws Error when the file is not Parquet */
export async function parquetShape(file: string): Promise<{ readonly columns: string[]; readonly rowCount: number }> {
  const metadata = await parquetMetadataAsync(await asyncBufferFromFile(file));
  const columns = parquetSchema(metadata).children.map(({ element }) => element.name);
  return { columns, rowCount: Number(metadata.num_rows) };
}

/** The columns of durations or times of day, which are read as plain numbers, with the unit of each. */
export async function timeUnits(file: string): Promise<ReadonlyMap<string, TimeUnit>> {
  const metadata = await parquetMetadataAsync(await asyncBufferFromFile(file));
  const arrowSchema = metadata.key_value_metadata?.find(({ key }) => key === 'ARROW:schema')?.value ?? '';
  const durations = orUndefined(() => durationUnits(arrowSchema));
  const units = parquetSchema(metadata).children.flatMap(
    ({ element: { name, logical_type: type, converted_type } }) => {
      const unit = TIME_UNITS.get(type?.type === 'TIME' ? `TIME_${type.unit}` : converted_type) ?? durations?.get(name);
      return unit === undefined ? [] : [[name, unit] as const];
    },
  );
  return new Map(units);
}
const TIME_UNITS = new Map<string | undefined, TimeUnit>(
  Object.entries({ TIME_MILLIS: 'ms', TIME_MICROS: 'us', TIME_NANOS: 'ns' } as const),
);

/** The columns that hold single-precision numbers, at any depth. @throws Error when the file is not Parquet */
export async function singlePrecisionColumns(file: string): Promise<readonly string[]> {
  const hasSingles = ({ element, children }: SchemaTree): boolean =>
    element.type === 'FLOAT' || children.some(hasSingles);
  const { children } = parquetSchema(await parquetMetadataAsync(await asyncBufferFromFile(file)));
  return children.filter(hasSingles).map(({ element }) => element.name);
}

/** Reads a whole table into memory. @throws Error when it is not Parquet, or exceeds the byte limit or 2^24 rows */
export async function parquetRows(file: string, maxBytes: number): Promise<readonly Record<string, unknown>[]> {
  const buffer = await asyncBufferFromFile(file);
  const metadata = await parquetMetadataAsync(buffer);
  const groups = metadata.row_groups.map((group, number) => boundedRows(group, number, maxBytes));
  const rows = groups.reduce((sum, count) => sum + count, 0);
  if (rows > MAX_GROUP_ROWS)
    throw new Error(`it has ${rows} rows, and the limit for a table is ${MAX_GROUP_ROWS}: use fewer rows`);
  return parquetReadObjects({ file: buffer, metadata, compressors: boundedCompressors(maxBytes) });
}

/** @param columns default: all @returns the group's row count @throws Error when its metadata exceeds the limits */
function boundedRows(group: RowGroup, number: number, maxBytes: number, columns?: readonly string[]): number {
  const wanted = group.columns.flatMap(({ meta_data: meta }) =>
    meta !== undefined && columns?.includes(meta.path_in_schema[0]!) !== false ? [meta] : [],
  );
  const rows = Number(group.num_rows);
  const values = Math.max(0, ...wanted.map((meta) => Number(meta.num_values)));
  const bytes = wanted.reduce((sum, meta) => sum + Number(meta.total_uncompressed_size), 0);
  if (rows >= 0 && rows <= MAX_GROUP_ROWS && values <= MAX_GROUP_ROWS && bytes <= maxBytes) return rows;
  throw new Error(
    `its row group ${number} has ${rows} rows, ${values} values in a column and ${bytes} bytes; the limits are ${MAX_GROUP_ROWS} rows or values and ${maxBytes} bytes: write it with smaller row groups`,
  );
}

/** JSON has no 64-bit integers. */
const plain = (_: string, value: unknown): unknown => (typeof value === 'bigint' ? Number(value) : value);
