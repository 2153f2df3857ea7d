/**
 * Lays out the validation data of a mixture so that islands need not know about sources: of `S` sources, batch `i` holds
 * rows of source `i mod S`. An island evaluates every `parts`-th batch, and `parts` is a multiple of `S`.
 */
import type { TokenizedText } from '../../data/text/tokenized-text.ts';
import { MASKED, streamOf } from '../../data/token-stream.ts';
import { sourceJobs, validationShapeOf } from '../../exchange/protocol/run-file/mixture.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { trustedFiles, validationFiles } from '../loading/data-files.ts';
import { isPacked } from '../loading/job-data.ts';
import { type TextPreparation, withReading } from '../loading/preparation.ts';
import { openRunText, type TextOptions } from '../loading/run-data.ts';

/** One document for each row. */
export async function mixtureValidation(
  job: Job,
  preparation: TextPreparation,
  folder: string,
  options: TextOptions,
): Promise<TokenizedText> {
  const { rows, rowsPerBatch } = validationShapeOf(job);
  const sources: (readonly Uint32Array[])[] = [];
  for (const [i, source] of sourceJobs(job).entries()) {
    const own = withReading(preparation, preparation.sources![i]!);
    const files = { ...options, validationFiles: validationFiles(source, folder) };
    const text = (await openRunText(source, own, trustedFiles(source, folder), files)).heldOut();
    try {
      sources.push(sampleRows(source, text, rows));
    } finally {
      text.tokens.close?.();
    }
  }
  const length = rowsPerBatch * (job.dpo === undefined ? 1 : 2);
  const batches = Math.ceil(Math.max(...sources.map((own) => own.length)) / length);
  const all = Array.from({ length: batches }, (_, batch) =>
    sources.flatMap((own) => Array.from({ length }, (_, row) => own[batch * length + row] ?? EMPTY_ROW)),
  ).flat();
  const tokens = new Uint32Array(all.reduce((sum, row) => sum + row.length, 0));
  let end = 0;
  const documents = Float64Array.from(all, (row) => {
    tokens.set(row, end);
    end += row.length;
    return end - row.length;
  });
  return { tokens: streamOf(tokens), documents };
}

const EMPTY_ROW = Uint32Array.of(MASKED, MASKED);

/** The rows that a run with only this source would validate on (`data/batches.ts`). `max` counts pairs. */
function sampleRows(job: Job, { tokens, documents }: TokenizedText, max: number): readonly Uint32Array[] {
  const { context } = job;
  const evenly = (all: number): readonly number[] => {
    const length = Math.min(all, max);
    return Array.from({ length }, (_, i) => Math.floor((i * all) / length));
  };
  if (isPacked(job))
    return evenly(Math.floor(Math.max(0, tokens.length - 1) / context)).map((i) =>
      tokens.read(i * context, context + 1),
    );
  const record = (i: number): Uint32Array =>
    tokens.read(documents[i]!, Math.min(context + 1, (documents[i + 1] ?? tokens.length) - documents[i]!));
  if (job.dpo === undefined) return evenly(documents.length).map(record);
  return evenly(documents.length / 2).flatMap((i) => [record(2 * i), record(2 * i + 1)]);
}
