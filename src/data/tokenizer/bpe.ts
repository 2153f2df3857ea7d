import { type TokenizerComponent, vocabularyOf } from './tokenizer-json.ts';

export type WordModel = (word: string) => readonly number[];

/** Packs a pair of ids into one number. Ids are below 2²⁶. */
const PAIR = 2 ** 26;
/** Packs rank and position into one number, so that the lowest is the next merge. Words are below 2²⁴ characters. */
const POSITIONS = 2 ** 24;

/**
 * Byte-pair encoding (Sennrich et al., arXiv 1508.07909) as in Hugging Face's `tokenizers`: a merge's rank is its index
 * in the list. The lowest rank is merged first, and ties go to the leftmost pair.
 *
 * @throws TypeError when a merge names a token that is not in the vocabulary
 */
export function bpe(part: TokenizerComponent): WordModel {
  const vocabulary = vocabularyOf(part);
  const { unk_token: unknown, fuse_unk: fuse, byte_fallback: fallback, ignore_merges: whole } = part;
  const prefix = String(part.continuing_subword_prefix ?? '');
  const suffix = String(part.end_of_word_suffix ?? '');
  const unknownId = typeof unknown === 'string' ? vocabulary.get(unknown) : undefined;
  const merges = mergesOf(part, vocabulary, prefix.length);
  const byteIds = fallback === true ? byteFallbackIds(vocabulary) : undefined;

  const symbolsOf = (word: string): number[] => {
    const ids: number[] = [];
    const characters = [...word];
    let afterUnknown = false;
    characters.forEach((character, i) => {
      const spelled = (i === 0 ? '' : prefix) + character + (i === characters.length - 1 ? suffix : '');
      const id = vocabulary.get(spelled);
      const bytes = id === undefined && byteIds !== undefined ? bytesOf(spelled, byteIds) : undefined;
      if (id !== undefined) ids.push(id);
      else if (bytes !== undefined) ids.push(...bytes);
      else if (unknownId !== undefined && !(fuse === true && afterUnknown)) ids.push(unknownId);
      afterUnknown = id === undefined && bytes === undefined;
    });
    return ids;
  };
  return (word) => {
    const entire = whole === true ? vocabulary.get(word) : undefined;
    return entire === undefined ? merge(symbolsOf(word), merges) : [entire];
  };
}

interface Merges {
  /** The merge priority of each token pair; lower ranks merge first. */
  readonly ranks: ReadonlyMap<number, number>;
  /** The token that each merge produces, by the merge's rank. */
  readonly makes: Uint32Array;
}

function mergesOf(
  { merges }: TokenizerComponent,
  vocabulary: ReadonlyMap<string, number>,
  prefixLength: number,
): Merges {
  if (!Array.isArray(merges)) throw new TypeError('it has no merges');
  const ranks = new Map<number, number>();
  const results = new Uint32Array(merges.length);
  (merges as readonly (string | readonly [string, string])[]).forEach((pair, rank) => {
    const [left = '', right = ''] = typeof pair === 'string' ? pair.split(' ') : pair;
    const made = vocabulary.get(left + right.slice(prefixLength));
    const [a, b] = [vocabulary.get(left), vocabulary.get(right)];
    if (a === undefined || b === undefined || made === undefined)
      throw new TypeError(`its merge ${JSON.stringify(pair)} names tokens that are not in the vocabulary`);
    ranks.set(a * PAIR + b, rank);
    results[rank] = made;
  });
  return { ranks, makes: results };
}

/** The id of each byte's token `<0xNN>`, if the vocabulary has it. */
export const byteFallbackIds = (vocabulary: ReadonlyMap<string, number>): readonly (number | undefined)[] =>
  Array.from({ length: 256 }, (_, byte) => vocabulary.get(byteToken(byte)));

export const byteToken = (byte: number): string => `<0x${byte.toString(16).toUpperCase().padStart(2, '0')}>`;

/** The byte-fallback ids of a text; undefined if a byte has no token. */
export function bytesOf(text: string, byteIds: readonly (number | undefined)[]): readonly number[] | undefined {
  const ids = Array.from(new TextEncoder().encode(text), (byte) => byteIds[byte]);
  return ids.includes(undefined) ? undefined : (ids as readonly number[]);
}

/** Applies merges until none is left. Symbols form a linked list, and a heap orders the candidate pairs. */
function merge(ids: number[], { ranks, makes: results }: Merges): readonly number[] {
  const { length } = ids;
  if (length < 2) return ids;
  const next = Int32Array.from(ids, (_, i) => i + 1);
  const before = Int32Array.from(ids, (_, i) => i - 1);
  const rankAt = (place: number): number | undefined => {
    const after = next[place]!;
    return after >= length ? undefined : ranks.get(ids[place]! * PAIR + ids[after]!);
  };
  const heap = new NumberHeap();
  const consider = (place: number): void => {
    const rank = place < 0 ? undefined : rankAt(place);
    if (rank !== undefined) heap.push(rank * POSITIONS + place);
  };
  for (let place = 0; place + 1 < length; place++) consider(place);
  for (let top = heap.pop(); top !== undefined; top = heap.pop()) {
    const [rank, place] = [Math.floor(top / POSITIONS), top % POSITIONS];
    // Skip a stale heap entry: the pair has changed since it was pushed.
    if (ids[place] === REMOVED || rankAt(place) !== rank) continue;
    const gone = next[place]!;
    ids[place] = results[rank]!;
    ids[gone] = REMOVED;
    next[place] = next[gone]!;
    if (next[gone]! < length) before[next[gone]!] = place;
    consider(before[place]!);
    consider(place);
  }
  return ids.filter((id) => id !== REMOVED);
}

const REMOVED = -1;

class NumberHeap {
  readonly #items: number[] = [];

  push(item: number): void {
    const items = this.#items;
    let at = items.length;
    items.push(item);
    while (at > 0) {
      const parent = (at - 1) >> 1;
      if (items[parent]! <= item) break;
      items[at] = items[parent]!;
      at = parent;
    }
    items[at] = item;
  }

  pop(): number | undefined {
    const items = this.#items;
    const top = items[0];
    const last = items.pop();
    if (last === undefined || items.length === 0) return top;
    let at = 0;
    for (;;) {
      let child = 2 * at + 1;
      if (child >= items.length) break;
      if (child + 1 < items.length && items[child + 1]! < items[child]!) child++;
      if (items[child]! >= last) break;
      items[at] = items[child]!;
      at = child;
    }
    items[at] = last;
    return top;
  }
}
