import { ReadingReport } from '../../data/reading-report.ts';
import { sourceJobs } from '../../exchange/protocol/run-file/mixture.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { integer } from '../../util/format.ts';
import { parseDatasetName } from '../hub/dataset-name.ts';
import type { HubEvents } from '../hub/dataset-rows.ts';
import { streamedDatasetOf } from '../loading/hub-dataset-files.ts';
import { runReadOptions, type TextPreparation, tokenizerOf } from '../loading/preparation.ts';
import { localGroups } from './local-groups.ts';
import { plannedRows, type Schedule, scheduleOf, tokensAt } from './mixture-schedule.ts';
import { SOURCE_START, type SourcePosition, SourceRows } from './source-rows.ts';
import { type StreamOrder, streamOrderOf } from './stream-order.ts';
import { hubGroups, SliceReader } from './stream-slices.ts';
import { blocksOf, firstNotices, type Window } from './stream-windows.ts';

/**
 * Defines the data order of a mixture. **It must never change**, or runs would not resume exactly.
 *
 * Each source is an endless sequence of shuffled rows (`source-rows.ts`). Row after row, the mixture takes from the
 * source that is furthest behind its share in the current stage (the Sainte-Laguë method). Every batch therefore has
 * nearly the exact shares, and a phase begins at its exact row. Islands, batch size and window size have no influence.
 */

/** `StreamOrder.tagOf` the window, then for each source its position and the rows it has supplied in this stage. */
export type MixtureCursor = readonly number[];

const CURSOR_LENGTH = SOURCE_START.length + 1;
/** Tokens in the shuffle buffer of a local source, and in those of all sources together. */
const BUFFER_TOKENS = { each: 2 ** 22, all: 2 ** 25 };

/** Holds one window, and one group and shuffle buffer for each source, in memory. Calls must not overlap. */
export class MixedWindows {
  readonly #job: Job;
  readonly #vocabularySize: number;
  readonly #order: StreamOrder;
  readonly #schedule: Schedule;
  readonly #say: HubEvents['say'];
  readonly #sources: readonly { readonly name: string; readonly rows: SourceRows }[];
  readonly #newNotices = firstNotices();
  /** By source: the last epoch that was announced. */
  readonly #announced: number[] = [];

  /** @param folder base of the job's relative paths */
  constructor(job: Job, preparation: TextPreparation, folder: string, events: HubEvents) {
    const tokenizer = tokenizerOf(preparation);
    const prepared = preparation.sources!;
    this.#job = job;
    this.#vocabularySize = tokenizer.vocabularySize;
    this.#order = streamOrderOf(job, preparation);
    this.#schedule = scheduleOf(job, prepared);
    this.#say = events.say;
    this.#sources = sourceJobs(job).map((source, i) => {
      const [{ name, reader }, seeds, streamed] = [prepared[i]!, [job.seed, i], streamedDatasetOf(source)];
      const groups =
        streamed === undefined
          ? localGroups(source, folder, runReadOptions(prepared[i]!, tokenizer), seeds)
          : hubGroups(source, events);
      const wanted = streamed === undefined ? BUFFER_TOKENS.each : parseDatasetName(streamed).shuffleTokens!;
      const tokens = wanted > BUFFER_TOKENS.each ? wanted : Math.min(wanted, BUFFER_TOKENS.all / prepared.length);
      const shape = { rowTokens: rowTokensOf(job), bufferRows: Math.ceil(tokens / rowTokensOf(job)), seeds };
      return { name, rows: new SourceRows(name, new SliceReader(source, tokenizer, reader, groups), shape) };
    });
  }

  /** @param start ignored for window 0 */
  async window(number: number, start: MixtureCursor): Promise<Window<MixtureCursor>> {
    const { shape, tagOf } = this.#order;
    const tokens = new Uint32Array(shape.rowsPerBlock * shape.blocksPerWindow * (this.#job.context + 1));
    const rowTokens = rowTokensOf(this.#job);
    const rows = tokens.length / rowTokens;
    const stored = this.#sources.map((_, i) =>
      number === 0 ? [...SOURCE_START, 0] : start.slice(1 + i * CURSOR_LENGTH, 1 + (i + 1) * CURSOR_LENGTH),
    );
    const positions = stored.map((numbers) => numbers.slice(0, -1) as unknown as SourcePosition);
    const supplied = stored.map((numbers) => numbers.at(-1)!);
    const report = new ReadingReport();
    for (let i = 0; i < rows; i++) {
      const place = number * rows + i;
      const { startRow, rowShares } = this.#schedule.findLast((stage) => stage.startRow <= place)!;
      if (startRow === place) supplied.fill(0);
      const source = nextSource(rowShares, supplied);
      const { row, next } = await this.#sources[source]!.rows.read(positions[source]!, report);
      if (next[0] > positions[source]![0]) this.#announceEpoch(source, next[0] + 1, place);
      tokens.set(row, i * rowTokens);
      positions[source] = next;
      supplied[source]!++;
    }
    return {
      blocks: blocksOf(tokens, shape.blocksPerWindow, this.#vocabularySize),
      next: [tagOf!(number + 1), ...positions.flatMap((position, i) => [...position, supplied[i]!])],
      notices: this.#newNotices(report),
    };
  }

  /** Announces epochs 2, 3, 4, 8, 16 and so on, if the run reaches them. */
  #announceEpoch(source: number, epoch: number, row: number): void {
    if ((epoch > 3 && !Number.isInteger(Math.log2(epoch))) || epoch <= (this.#announced[source] ?? 0)) return;
    // A length in epochs is rounded up to whole steps.
    if (row + this.#job.batch >= plannedRows(this.#job, this.#schedule)) return;
    this.#announced[source] = epoch;
    const at = integer(tokensAt(this.#schedule, row));
    this.#say(
      `the source ${this.#sources[source]!.name} runs out at ${at} tokens of the run, and repeats: epoch ${epoch}`,
    );
  }
}

const rowTokensOf = ({ context, dpo }: Job): number => (context + 1) * (dpo === undefined ? 1 : 2);

function nextSource(shares: readonly number[], supplied: readonly number[]): number {
  const dueAt = (source: number): number => (supplied[source]! + 0.5) / shares[source]!;
  return shares.reduce((best, _, source) => (dueAt(source) < dueAt(best) ? source : best), 0);
}
