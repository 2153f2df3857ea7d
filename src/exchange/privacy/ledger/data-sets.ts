/** Recognizes data that a site has used before, although its rows were reordered, saved again, added or removed. */

export interface DataSet {
  readonly id: string;
  /** Real paths of the files and folders. */
  readonly paths: readonly string[];
  /** A bottom-k sketch: the smallest {@link SKETCH_SIZE} distinct row hashes, ascending, eight hex digits each. */
  readonly rows: string;
  /** One hash per column of a table, of its values in any order. */
  readonly columns: string;
}

export const SKETCH_SIZE = 1_024;
/** Unrelated tables also have some equal rows, so a smaller overlap is ignored. */
const MIN_OVERLAP = 1 / 4;

export const encodeHashes = (hashes: Iterable<number>): string =>
  Array.from(hashes, (hash) => hash.toString(16).padStart(8, '0')).join('');
const decodeHashes = (text: string): readonly number[] => (text.match(/.{8}/g) ?? []).map((hex) => Number(`0x${hex}`));

const countShared = (a: ReadonlySet<number>, b: ReadonlySet<number>): number =>
  [...a].filter((hash) => b.has(hash)).length;

/** Whether releases from one data set count against the budget of the other. */
export const isSameData = (a: DataSet, b: DataSet): boolean =>
  a.id === b.id || a.paths.some((path) => b.paths.includes(path)) || shareRows(a, b) || shareColumns(a, b);

/** Below the largest hash of a full sketch, it holds every row. Both sketches are therefore compared in that range. */
function shareRows(a: DataSet, b: DataSet): boolean {
  const sketches = [a, b].map(({ rows }) => decodeHashes(rows));
  const limit = Math.min(...sketches.map((sketch) => sketch[SKETCH_SIZE - 1] ?? Number.POSITIVE_INFINITY));
  const [first, second] = sketches.map((sketch) => new Set(sketch.filter((hash) => hash <= limit)));
  const shared = countShared(first!, second!);
  return shared > 0 && shared >= MIN_OVERLAP * Math.min(first!.size, second!.size);
}

/** Finds a copy in which columns were added, removed or renamed, which changes every row hash. */
function shareColumns(a: DataSet, b: DataSet): boolean {
  const [first, second] = [a, b].map(({ columns }) => new Set(decodeHashes(columns)));
  const shared = countShared(first!, second!);
  return shared >= 2 && shared > Math.min(first!.size, second!.size) / 2;
}
