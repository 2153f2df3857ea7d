/**
 * Splits and orders rows (table rows, images, records) by their content, so that their order in the files changes
 * neither the validation split nor any shard. **The hash and the rules must never change**: a run derives its split
 * again whenever it resumes, and every island derives the same one.
 */
import { type ExampleSet, heldOutOfFirst, isHeldOut, splitExamples } from './examples.ts';
import { copyGroups, repeatedRowNotices } from './repeated-rows.ts';

/**
 * How a run chooses its validation rows. Runs without a rule hold out evenly spaced positions ({@link splitExamples}).
 *
 * - stratified: an exact share of the rows, and of each class.
 * - by-input: stratified, but all copies of an example's input are on one side, whatever their targets.
 * - grouped: a share of the records, with all copies of a record on one side.
 * - independent: each row by its own hash. DP-SGD needs this: if one added row moved others between the splits,
 *   neighboring data sets would have training sets that differ in many rows.
 */
export type SplitRule = 'stratified' | 'by-input' | 'grouped' | 'independent';

export interface SplitRequest {
  /** The fraction of the rows to hold out. */
  readonly share: number;
  readonly rule: SplitRule | undefined;
}

/** Row indexes. Any range of consecutive entries is an even mix of the rows. */
export interface Split {
  readonly training: Uint32Array;
  readonly validation: Uint32Array;
}

export interface NotedSplit extends Split {
  /** Warnings about repeated rows. */
  readonly notices: readonly string[];
}

const KEY_RANGE = 2 ** 53;
const DOUBLE = new DataView(new ArrayBuffer(8));

/** A running 64-bit hash of each row's content: two lanes of MurmurHash3 rounds. It is not cryptographic. */
export class RowHashes {
  readonly #high: Int32Array;
  readonly #low: Int32Array;

  constructor(count: number) {
    this.#high = new Int32Array(count).fill(0x243f6a88);
    this.#low = new Int32Array(count).fill(0x13198a2e);
  }

  /** NaN stands for a missing value. */
  addNumber(row: number, value: number): void {
    // Adding zero turns −0 into 0.
    DOUBLE.setFloat64(0, value + 0);
    this.addWord(row, Number.isNaN(value) ? -1 : DOUBLE.getInt32(0));
    this.addWord(row, Number.isNaN(value) ? -1 : DOUBLE.getInt32(4));
  }

  addText(row: number, text: string): void {
    for (let i = 0; i < text.length; i++) this.addWord(row, text.charCodeAt(i));
  }

  addWord(row: number, word: number): void {
    this.#high[row] = round(this.#high[row]!, word);
    this.#low[row] = round(this.#low[row]!, word ^ this.#high[row]!);
  }

  /** Each row's hash, as an integer below 2⁵³. Equal rows have equal keys. */
  keys(): Float64Array {
    return Float64Array.from(this.#high, (high, row) => keyOf(high, this.#low[row]!));
  }
}

function round(hash: number, word: number): number {
  const k = Math.imul(word, 0xcc9e2d51);
  const h = hash ^ Math.imul((k << 15) | (k >>> 17), 0x1b873593);
  return (Math.imul((h << 13) | (h >>> 19), 5) + 0xe6546b64) | 0;
}

function finalize(hash: number): number {
  let h = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  h = Math.imul(h ^ (h >>> 13), 0xc2b2ae35);
  return (h ^ (h >>> 16)) >>> 0;
}

const keyOf = (high: number, low: number): number =>
  finalize(high ^ finalize(low)) * 2 ** 21 + (finalize(low + finalize(high)) >>> 11);

const indexes = (count: number): Uint32Array => Uint32Array.from({ length: count }, (_, i) => i);

/** Hashes each key with its copy number, so that equal rows spread over both splits and all shards. */
function withCopiesApart(keys: Float64Array): Float64Array {
  const sorted = indexes(keys.length).sort((a, b) => keys[a]! - keys[b]!);
  const apart = new Float64Array(keys.length);
  let copy = 0;
  for (const [i, row] of sorted.entries()) {
    const key = keys[row]!;
    copy = i > 0 && key === keys[sorted[i - 1]!] ? copy + 1 : 0;
    apart[row] = keyOf(round(Math.floor(key / 2 ** 21), copy), round(key % 2 ** 21, ~copy));
  }
  return apart;
}

/**
 * @param contentKeys from {@link RowHashes}
 * @param classOf a row's class, if rows have classes
 * @param groups for `by-input`: a key that the copies of an input share, or NaN for a row that has none
 */
export function splitByContent(
  contentKeys: Float64Array,
  { share, rule }: SplitRequest,
  classOf: (row: number) => number = () => 0,
  groups?: Float64Array,
): Split {
  const count = contentKeys.length;
  if (rule === undefined) return splitExamples(count, share);
  const keys = withCopiesApart(contentKeys);
  if (rule === 'independent') {
    const rows = indexes(count).sort((a, b) => keys[a]! - keys[b]!);
    const below = keys.reduce((sum, key) => (key < share * KEY_RANGE ? sum + 1 : sum), 0);
    // Each split keeps at least one row. An added row adds at most one to a training set of two or more. It can replace
    // a single training row, which `checkDpSgdSplit` therefore refuses.
    const held = share > 0 ? Math.min(Math.max(1, below), count - 1) : 0;
    return { training: rows.subarray(held), validation: rows.subarray(0, held) };
  }
  if (rule === 'grouped') {
    const held = heldOutKeys(contentKeys, share);
    const rows = indexes(count).sort((a, b) => keys[a]! - keys[b]!);
    const part = (isHeld: boolean): Uint32Array => rows.filter((row) => held.has(contentKeys[row]!) === isHeld);
    return { training: part(false), validation: part(true) };
  }
  const classes = Int32Array.from(keys, (_, row) => classOf(row));
  const rows = indexes(count).sort((a, b) => classes[a]! - classes[b]! || keys[a]! - keys[b]!);
  const sides = new Map<number, boolean>();
  let units = 0;
  const isHeld = Array.from(rows, (row) => {
    const group = groups?.[row] ?? Number.NaN;
    const side = sides.get(group) ?? isHeldOut(units++, share);
    if (!Number.isNaN(group)) sides.set(group, side);
    return side;
  });
  const part = (held: boolean): Uint32Array =>
    interleaved(
      rows.filter((_, i) => isHeld[i] === held),
      classes,
    );
  return { training: part(false), validation: part(true) };
}

/** The content of a set of examples, from {@link RowHashes}. */
export interface ExampleKeys {
  readonly noun: 'rows' | 'images';
  /** Of each input with its target. */
  readonly examples: Float64Array;
  readonly inputs: Float64Array;
  /** The features of a table. */
  readonly columns?: () => Iterable<ArrayLike<number>>;
}

export function splitByInput(keys: ExampleKeys, targets: ExampleSet['targets'], request: SplitRequest): NotedSplit {
  const { noun, examples, inputs, columns } = keys;
  const groups = request.rule === 'by-input' ? copyGroups(inputs, request.share, columns) : undefined;
  const notices = groups === undefined ? repeatedRowNotices(examples, noun, columns?.()) : [];
  return { ...splitByContent(examples, request, classesIn(targets), groups), notices };
}

/** The lowest keys whose copies fit into the share. If none fits, the key with the fewest copies. */
function heldOutKeys(keys: Float64Array, share: number): ReadonlySet<number> {
  const copies = new Map<number, number>();
  for (const key of keys.toSorted()) copies.set(key, (copies.get(key) ?? 0) + 1);
  const held = new Set<number>();
  let room = heldOutOfFirst(keys.length, share);
  for (const [key, count] of copies) {
    if (count > room) continue;
    held.add(key);
    room -= count;
  }
  if (held.size > 0 || share === 0 || copies.size < 2) return held;
  return new Set([[...copies].reduce((a, b) => (b[1] < a[1] ? b : a))[0]]);
}

/** Spreads each class evenly over the sequence. @param rows grouped by class */
function interleaved(rows: Uint32Array, classes: Int32Array): Uint32Array {
  const places = new Float64Array(rows.length);
  for (let begin = 0, end = 0; begin < rows.length; begin = end) {
    while (end < rows.length && classes[rows[end]!] === classes[rows[begin]!]) end++;
    for (let i = begin; i < end; i++) places[i] = (i - begin + 0.5) / (end - begin);
  }
  return indexes(rows.length)
    .sort((a, b) => places[a]! - places[b]! || a - b)
    .map((i) => rows[i]!);
}

/** The classes of a classification's targets; undefined for a regression. */
const classesIn = (targets: ExampleSet['targets']): ((row: number) => number) | undefined =>
  targets instanceof BigInt64Array ? (row) => Number(targets[row]) : undefined;

/** Splits images by their labels and pixels, which must not be standardized yet. */
export function splitImages({ count, features, targets }: ExampleSet, request: SplitRequest): NotedSplit {
  if (request.rule === undefined) return { ...splitExamples(count, request.share), notices: [] };
  const [hashes, inputs] = [new RowHashes(count), new RowHashes(count)];
  const size = features.length / count;
  for (let row = 0; row < count; row++) {
    hashes.addWord(row, Number(targets[row]));
    for (let i = row * size; i < (row + 1) * size; i++) {
      hashes.addWord(row, Math.round(255 * features[i]!));
      inputs.addWord(row, Math.round(255 * features[i]!));
    }
  }
  return splitByInput({ noun: 'images', examples: hashes.keys(), inputs: inputs.keys() }, targets, request);
}

/** The keys of `count` items whose content is given as text. */
export function keysOfTexts(count: number, textOf: (index: number) => string): Float64Array {
  const hashes = new RowHashes(count);
  for (let i = 0; i < count; i++) hashes.addText(i, textOf(i));
  return hashes.keys();
}

/** The items in the order of their content's hash. */
export function inContentOrder<T>(items: readonly T[], textOf: (item: T) => string): readonly T[] {
  const keys = keysOfTexts(items.length, (i) => textOf(items[i]!));
  return Array.from(splitByContent(keys, { share: 0, rule: 'stratified' }).training, (i) => items[i]!);
}

/** At most `size` items, the same in any order of `items`. Equal items are drawn in proportion to their number. */
export function sampleByContent<T>(items: readonly T[], size: number, textOf: (item: T) => string): readonly T[] {
  const keys = keysOfTexts(items.length, (i) => textOf(items[i]!));
  const sorted = keys.toSorted();
  const count = Math.min(size, items.length);
  const drawn = Array.from({ length: count }, (_, i) => sorted[Math.floor((i * items.length) / count)]!);
  const itemOf = new Map<number, T | undefined>(drawn.map((key) => [key, undefined]));
  for (const [i, key] of keys.entries()) if (itemOf.has(key)) itemOf.set(key, items[i]);
  return drawn.map((key) => itemOf.get(key)!);
}
