/** Computes the fingerprint by which the privacy ledger recognizes a site's files (`privacy/ledger/data-sets.ts`). */
import { createHash } from 'node:crypto';
import { createReadStream, existsSync, globSync, readdirSync, readFileSync, realpathSync, statSync } from 'node:fs';
import path from 'node:path';
import { crc32 } from 'node:zlib';
import { openTable, type TablePart } from '../../../data/tables/table-parts.ts';
import { type DataSet, encodeHashes, SKETCH_SIZE } from '../../../exchange/privacy/ledger/data-sets.ts';
import { explainSystemError, HelioError } from '../../../util/errors.ts';

const TABLE = /\.(csv|tsv|xlsx|parquet|json|jsonl|ndjson)$/i;
/** Often a table under another name, but possibly plain text. */
const MAYBE_TABLE = /\.(gz|zst|txt|tab|dat|data)$/i;
const COMPRESSED = /\.(gz|zst)$/i;
const IMAGE = /\.(png|jpe?g)$/i;
/** A larger table is identified by its lines, and only this much of any file is read. */
const MAX_FILE_BYTES = 2 ** 27;

/**
 * @param named files, folders and globs, as given to `--data`. Those that do not exist are left to the data loader.
 * @param maxBytes limits what is read of each. The smallest files come first, so their names do not matter.
 */
export async function identifyData(named: readonly string[], maxBytes?: number): Promise<DataSet> {
  const found = named.flatMap((each) => (existsSync(each) ? [each] : globSync(each)));
  const sketch = new Sketch();
  const columns: number[] = [];
  const paths = new Set<string>();
  for (const each of found) {
    try {
      paths.add(realpathSync(each));
      for (const file of maxBytes === undefined ? filesIn(each) : smallestOf(filesIn(each), maxBytes)) {
        const isNamedTable = TABLE.test(file);
        const table = isNamedTable || MAYBE_TABLE.test(file) ? await tableIn(file) : undefined;
        if (table !== undefined && (TABLE.test(file.replace(COMPRESSED, '')) || table.header.length > 1))
          columns.push(...addTable(table, sketch));
        if (IMAGE.test(file)) sketch.add(mix(crc32(readFileSync(file))));
        // Text that parses as a table by chance keeps its lines, because an edited copy may not parse.
        else if (table === undefined || !isNamedTable) await addLines(file, sketch);
      }
    } catch (error) {
      throw explainSystemError(error, `read ${each}`);
    }
  }
  const content = {
    paths: [...paths].toSorted(),
    rows: encodeHashes(sketch.smallest()),
    columns: encodeHashes(Uint32Array.from(columns).sort().subarray(0, SKETCH_SIZE)),
  };
  return { id: createHash('sha256').update(JSON.stringify(content)).digest('hex').slice(0, 32), ...content };
}

function filesIn(named: string): readonly string[] {
  const inside = statSync(named).isDirectory() ? readdirSync(named, { recursive: true, encoding: 'utf8' }) : [''];
  return inside
    .filter((name) => !/(^|[\\/])\./.test(name))
    .map((name) => path.join(named, name))
    .filter((file) => statSync(file, { throwIfNoEntry: false })?.isFile() === true);
}

function* smallestOf(files: readonly string[], maxBytes: number): Generator<string> {
  const sized = files.toSorted().map((file) => ({ file, bytes: statSync(file).size }));
  let total = 0;
  for (const { file, bytes } of sized.toSorted((a, b) => a.bytes - b.bytes)) {
    if (total >= maxBytes) return;
    total += Math.min(bytes, MAX_FILE_BYTES);
    yield file;
  }
}

async function tableIn(file: string): Promise<TablePart | undefined> {
  if (statSync(file).size > MAX_FILE_BYTES) return undefined;
  try {
    return (await openTable([file], []))[0];
  } catch (error) {
    // Records that are no table may still be valid text data.
    if (error instanceof HelioError) return undefined;
    throw error;
  }
}

/**
 * Hashes are summed, so the order of rows and columns does not matter. A row is added with and without its row numbers,
 * because one more row with a repeated or missing number makes them an ordinary column.
 *
 * @returns the hash of each column
 */
function addTable(table: TablePart, sketch: Sketch): readonly number[] {
  const rows = new Uint32Array(table.rowCount);
  const numbers = new Uint32Array(table.rowCount);
  const columns = table.header.flatMap((name) => {
    const cells = (table.column(name) ?? []).map(canonical);
    const isIndex = table.header.length > 1 && isRowNumbers(cells);
    const salt = crc32(name.toLowerCase().replace(/[\s_-]+/g, ''));
    let column = 0;
    for (const [row, cell] of cells.entries()) {
      if (cell === '') continue;
      const hash = crc32(cell);
      (isIndex ? numbers : rows)[row]! += mix(hash ^ salt);
      column = (column + mix(hash)) >>> 0;
    }
    // Unrelated tables of one size often have the same labels, such as half of each class.
    return !isIndex && hasManyValues(cells) ? [column] : [];
  });
  for (const hash of rows) sketch.add(mix(hash));
  // If most rows differ only in their numbers, those hashes would outnumber the ones that a renumbered copy shares.
  if (numbers.some((hash) => hash !== 0) && 2 * new Set(rows).size > rows.length)
    for (const [row, hash] of rows.entries()) sketch.add(mix(hash + numbers[row]!));
  return columns;
}

/** A cell as text that does not depend on the program that saved it: 1.50, "1,5" and a float32 1.5 are equal. */
function canonical(cell: unknown): string {
  if (cell === null || cell === undefined) return '';
  if (cell instanceof Date) return (cell.toJSON() ?? '').replace('T00:00:00.000Z', '');
  const text = (typeof cell === 'object' ? JSON.stringify(cell, withoutBigInt) : String(cell)).trim().toLowerCase();
  if (/^(|na|n\/a|nan|null)$/.test(text)) return '';
  const value = Number(text.replace(',', '.'));
  if (Number.isNaN(value)) return text;
  return String(Number.isInteger(value) ? value : Number(value.toPrecision(6)));
}

const withoutBigInt = (_: string, value: unknown): unknown => (typeof value === 'bigint' ? Number(value) : value);

/** Whether a column is an index or a serial number, which exporting may add or renumber. */
const isRowNumbers = (cells: readonly string[]): boolean =>
  cells.every((cell) => /^\d+$/.test(cell)) && new Set(cells).size === cells.length;

const MIN_DISTINCT_VALUES = 3;
function hasManyValues(cells: readonly string[]): boolean {
  const seen = new Set<string>();
  return cells.some((cell) => seen.add(cell).size >= MIN_DISTINCT_VALUES);
}

/** Hashes each line without its whitespace. A binary file is thereby cut into chunks that depend on its content. */
async function addLines(file: string, sketch: Sketch): Promise<void> {
  let hash = 0;
  for await (const chunk of createReadStream(file, { encoding: 'latin1', end: MAX_FILE_BYTES })) {
    for (const [i, part] of (chunk as string)
      .replace(/[ \t\r]+/g, '')
      .split('\n')
      .entries()) {
      if (i > 0 && hash !== 0) sketch.add(mix(hash));
      if (i > 0) hash = 0;
      if (part !== '') hash = crc32(part, hash);
    }
  }
  if (hash !== 0) sketch.add(mix(hash));
}

/** MurmurHash3's finalizer. CRC-32 is linear, so its values can be neither summed nor ranked as they are. */
function mix(value: number): number {
  let hash = Math.imul(value ^ (value >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return (hash ^ (hash >>> 16)) >>> 0;
}

/** Keeps the smallest distinct hashes, in bounded memory. */
class Sketch {
  #kept = new Set<number>();
  #limit = Number.POSITIVE_INFINITY;

  add(hash: number): void {
    if (hash > this.#limit || this.#kept.add(hash).size < 4 * SKETCH_SIZE) return;
    const smallest = this.smallest();
    this.#kept = new Set(smallest);
    this.#limit = smallest.at(-1)!;
  }

  smallest(): Uint32Array {
    return Uint32Array.from(this.#kept).sort().subarray(0, SKETCH_SIZE);
  }
}
