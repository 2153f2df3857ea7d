import { namedFieldsOf } from '../../data/named-fields.ts';
import type { ReadingReport } from '../../data/reading-report.ts';
import type { Document } from '../../data/text/document.ts';
import { checkPairing } from '../../data/text/encode-pairs.ts';
import { documentOf } from '../../data/text/records.ts';
import { type TokenizedText, tokenize } from '../../data/text/tokenized-text.ts';
import { MASKED } from '../../data/token-stream.ts';
import type { Tokenizer } from '../../data/tokenizer.ts';
import { heldOutShare } from '../../exchange/protocol/run-file/job.ts';
import type { TextData } from '../../exchange/protocol/run-file/mixture.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';
import { type HubEvents, type TrainingRowGroup, trainingRowGroups } from '../hub/dataset-rows.ts';
import { streamedDatasetOf } from '../loading/hub-dataset-files.ts';
import { readOptionsOf } from '../loading/preparation.ts';

/** Tokenizes a streamed source from any position, a slice of lines at a time. The data order depends on all of this. */

/** A position in an epoch: a group, a line of it, and a token offset from the start of that line. */
export type Cursor = readonly [group: number, line: number, offset: number];

/** The part of a source that is in memory: a row group of a Hub data set, or a section of local files. */
export interface Group {
  /** For messages. */
  readonly source: string;
  /** Lines of JSON, or parsed documents. */
  readonly lines: readonly (string | Document)[];
}

/** @returns undefined past the end of the epoch */
export type Groups = (ordinal: number, epoch: number, report: ReadingReport) => Promise<Group | undefined>;

/** Limits of one call of the tokenizer. Stored cursors depend on them. */
const SLICE = { lines: 256, characters: 2 ** 18 };

/** The row groups of a job's streamed data set. Skipped groups cost only footer reads. Waits out Hub outages. */
export function hubGroups(job: Job, events: HubEvents): Groups {
  const data = { ...(job.data as TextData), heldOut: heldOutShare(job) };
  let open: { readonly groups: AsyncGenerator<TrainingRowGroup, undefined>; taken: number } | undefined;
  let loaded: (Group & { readonly ordinal: number }) | undefined;
  return async (ordinal) => {
    if (loaded?.ordinal === ordinal) return loaded;
    const epoch =
      open !== undefined && open.taken <= ordinal
        ? open
        : { groups: trainingRowGroups(streamedDatasetOf(job)!, data, events), taken: 0 };
    // Discard the generator: after it has thrown, it would look like a finished epoch.
    [open, loaded] = [undefined, undefined];
    let group: TrainingRowGroup | undefined;
    for (; epoch.taken <= ordinal; epoch.taken++) group = (await epoch.groups.next()).value;
    open = epoch;
    loaded = group && { ordinal, source: group.source, lines: await group.lines() };
    return loaded;
  };
}

/** Holds one group and one slice in memory. Calls must not overlap. */
export class SliceReader {
  readonly #job: Job;
  readonly #data: TextData;
  readonly #tokenizer: Tokenizer;
  readonly #reader: number | undefined;
  readonly #groups: Groups;
  #last:
    | { readonly group: Group; readonly first: number; readonly end: number; readonly tokens: Uint32Array }
    | undefined;

  /** @param reader the version of the text reader */
  constructor(job: Job, tokenizer: Tokenizer, reader: number | undefined, groups: Groups) {
    this.#job = job;
    this.#data = job.data as TextData;
    this.#tokenizer = tokenizer;
    this.#reader = reader;
    this.#groups = groups;
  }

  /**
   * Up to `maxTokens` tokens from the slice at `cursor`. Without packing, each record is one padded row.
   * @returns undefined at the end of the epoch
   */
  async read(
    [ordinal, first, offset]: Cursor,
    maxTokens: number,
    report: ReadingReport,
    epoch = 0,
  ): Promise<{ readonly tokens: Uint32Array; readonly next: Cursor } | undefined> {
    const group = await this.#groups(ordinal, epoch, report);
    if (group === undefined) return undefined;
    const { source, lines } = group;
    if (this.#last?.group !== group || this.#last.first !== first) {
      const last = Math.min(lines.length, first + SLICE.lines);
      let end = first;
      for (let size = 0; end < last && size < SLICE.characters; end++) size += lengthOf(lines[end]!);
      this.#last = { group, first, end, tokens: this.#tokenize(lines.slice(first, end), source, report) };
    }
    const { tokens: slice, end } = this.#last;
    const tokens = slice.subarray(offset, offset + maxTokens);
    if (offset + tokens.length < slice.length) return { tokens, next: [ordinal, first, offset + tokens.length] };
    return { tokens, next: end < lines.length ? [ordinal, end, 0] : [ordinal + 1, 0, 0] };
  }

  #tokenize(lines: Group['lines'], source: string, report: ReadingReport): Uint32Array {
    const options = { ...readOptionsOf(this.#reader, this.#tokenizer), report };
    const orSkip = <T>(read: () => T | undefined): T[] => {
      try {
        const result = read();
        return result === undefined ? [] : [result];
      } catch (error) {
        skipInvalid(error, source, report);
        return [];
      }
    };
    const documents = lines
      .flatMap((line) =>
        orSkip(() => (typeof line === 'string' ? documentOf(line, source, namedFieldsOf(this.#data), options) : line)),
      )
      .flatMap((document) => orSkip(() => checkPairing(document, this.#job.dpo !== undefined)));
    let text: TokenizedText;
    try {
      text = tokenize(this.#tokenizer, documents);
    } catch {
      // A chat template can reject a conversation.
      text = tokenize(
        this.#tokenizer,
        documents.flatMap((one) => orSkip(() => tokenize(this.#tokenizer, [one]) && one)),
      );
    }
    if (this.#data.packing) return text.tokens.read(0, text.tokens.length);
    const { context } = this.#job;
    return paddedRows(text, context + 1, (tokens) => {
      report.add(`Truncated to the context of ${context} tokens, in one shuffle window`, source);
      report.add('Lost to truncation, in one shuffle window', source, 'token', tokens);
    });
  }
}

const lengthOf = (line: string | Document): number => (typeof line === 'string' ? line : line.text).length;

/** An invalid record is skipped: refusing it days into a run would leave no way to continue. */
export function skipInvalid(error: unknown, source: string, report: ReadingReport): void {
  if (!(error instanceof HelioError)) throw error;
  report.add(`Skipped as invalid (${error.what.replace(source, 'a row').replace(/\.$/, '')})`, source);
}

/** One row for each document, truncated, or padded with masked tokens. */
function paddedRows(
  { tokens, documents }: TokenizedText,
  rowTokens: number,
  onTruncated: (tokens: number) => void,
): Uint32Array {
  const rows = new Uint32Array(documents.length * rowTokens).fill(MASKED);
  documents.forEach((start, row) => {
    const length = (documents[row + 1] ?? tokens.length) - start;
    if (length > rowTokens) onTruncated(length - rowTokens);
    rows.set(tokens.read(start, Math.min(rowTokens, length)), row * rowTokens);
  });
  return rows;
}
