/** Draws a weighted sample of records that is small enough to tokenize when a run starts. */
import type { Corpus, Document, Passages } from '../../data/text/corpus.ts';
import { seededRandom } from '../../util/random.ts';

export interface SampledRecord {
  readonly document: Document;
  /** The number of records that this one represents. */
  readonly weight: number;
  /** The length of the whole text divided by that of `document`, which holds only the beginning of a very long one. */
  readonly scale: number;
}

/** Characters of the even sample, and of the longest records, which decide the sequence length. */
const SAMPLE_CHARACTERS = 2 ** 22;
const LONGEST_CHARACTERS = 2 ** 21;
/** Counts for each record's template and bookkeeping, so that tiny records do not make a huge sample. */
const RECORD_CHARACTERS = 64;
const MAX_TEXT_CHARACTERS = 2 ** 18;
/** A larger corpus is read at {@link SECTIONS} evenly spaced places. */
export const MAX_SCANNED_BYTES = 2 ** 28;
const SECTIONS = 8;

interface Candidate extends Omit<SampledRecord, 'weight'> {
  readonly characters: number;
  /** A random rank. A fixed stride could coincide with a pattern in the file. */
  readonly rank: number;
}

/**
 * All records of a small corpus, or the longest records of a larger one and a uniform sample of the others.
 *
 * @param visit is called with every record that is read
 * @param shard gives parts of `passages`, so that a huge corpus need not be read completely
 */
export function sampleRecords(
  passages: Passages,
  visit: (document: Document) => void,
  shard?: Corpus['shard'],
): readonly SampledRecord[] {
  const parts = Math.ceil((SECTIONS * passages.bytes) / MAX_SCANNED_BYTES);
  const isWhole = shard === undefined || parts <= SECTIONS;
  const sections = isWhole
    ? [passages]
    : Array.from({ length: SECTIONS }, (_, i) => shard(Math.round((i * (parts - 1)) / (SECTIONS - 1)), parts));
  const longest = new Selection(LONGEST_CHARACTERS, ({ characters, scale }) => -characters * scale);
  const even = new Selection(SAMPLE_CHARACTERS, ({ rank }) => rank);
  const random = seededRandom(0);
  let count = 0;
  for (const section of sections) {
    for (const { document, scale } of beginnings(section.documents())) {
      visit(document);
      const candidate = { document, scale, characters: charactersOf(document), rank: random.integer(2 ** 31) };
      longest.add(candidate);
      even.add(candidate);
      count++;
    }
  }
  const certain = new Set(longest.chosen());
  const others = even.chosen().filter((candidate) => !certain.has(candidate));
  const weighted = (candidates: readonly Candidate[], weight: number): SampledRecord[] =>
    candidates.map(({ document, scale }) => ({ document, scale, weight: weight * (isWhole ? 1 : parts / SECTIONS) }));
  return [...weighted([...certain], 1), ...weighted(others, (count - certain.size) / others.length)];
}

const charactersOf = ({ text, prompt = '', conversation, rejected }: Document): number =>
  RECORD_CHARACTERS +
  // A conversation's text omits its tools and reasoning.
  (conversation === undefined ? prompt.length + text.length : JSON.stringify(conversation).length) +
  (rejected === undefined ? 0 : charactersOf(rejected));

/** One entry for each document, also if it is read in pieces. */
function* beginnings(documents: Iterable<Document>): Generator<Omit<SampledRecord, 'weight'>> {
  let [text, characters] = ['', 0];
  for (const document of documents) {
    if ((document.prompt ?? document.conversation ?? document.rejected) !== undefined) {
      yield { document, scale: 1 };
      continue;
    }
    text += document.text.slice(0, MAX_TEXT_CHARACTERS - text.length);
    characters += document.text.length;
    if (document.continues === true) continue;
    yield { document: { source: document.source, text }, scale: text === '' ? 1 : characters / text.length };
    [text, characters] = ['', 0];
  }
}

/** Keeps the candidates with the lowest keys, up to a total length. */
class Selection {
  readonly #maxCharacters: number;
  readonly #keyOf: (candidate: Candidate) => number;
  #kept: Candidate[] = [];
  #characters = 0;
  #maxKey = Number.POSITIVE_INFINITY;

  constructor(maxCharacters: number, keyOf: (candidate: Candidate) => number) {
    this.#maxCharacters = maxCharacters;
    this.#keyOf = keyOf;
  }

  add(candidate: Candidate): void {
    if (this.#keyOf(candidate) >= this.#maxKey) return;
    this.#kept.push(candidate);
    this.#characters += candidate.characters;
    if (this.#characters > 2 * this.#maxCharacters) this.chosen();
  }

  chosen(): readonly Candidate[] {
    const sorted = this.#kept.sort((a, b) => this.#keyOf(a) - this.#keyOf(b));
    let count = 0;
    for (this.#characters = 0; count < sorted.length && this.#characters < this.#maxCharacters; count++)
      this.#characters += sorted[count]!.characters;
    if (count < sorted.length) this.#maxKey = this.#keyOf(sorted[count]!);
    this.#kept = sorted.slice(0, count);
    return this.#kept;
  }
}
