/** Finds labels and answers that a new run on text would not learn. The first record of a file stands for all. */
import { DataError } from '../../data/data-keys.ts';
import { namedFieldsOf } from '../../data/named-fields.ts';
import { parquetShape } from '../../data/parquet.ts';
import { shownName } from '../../data/reading-report.ts';
import { isEmpty, isObject, type JsonObject } from '../../data/record-fields.ts';
import type { CorpusFile } from '../../data/text/corpus.ts';
import { compressionOf } from '../../data/text/corpus-files.ts';
import { columnAmong, labelRemedy, unreadAnswerNotices } from '../../data/text/field-advice.ts';
import { LABELS, TEXT } from '../../data/text/field-names.ts';
import { layoutOfColumns } from '../../data/text/record-columns.ts';
import { readPieces } from '../../data/text/text-file.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { parseJsonRecord } from '../../util/formats/json-records.ts';
import { namedData } from '../loading/data-access.ts';
import { isHubDataset } from '../loading/hub-dataset-files.ts';

/** The non-empty fields of a file's first record. A Parquet column that is not read has the value `true`. */
async function firstRecordOf(file: CorpusFile): Promise<JsonObject> {
  if (file.kind === 'text') return {};
  const [piece] = readPieces(file, 0, file.bytes, 'whole lines');
  const line = /^(?:\d+\t)?\s*(\{[^\n]*\})/m.exec(piece?.text ?? '')?.[1];
  const record = line && parseJsonRecord(line, { name: file.name, code: 'HELIO-1003' });
  const columns = compressionOf(file.name) === 'Parquet' ? (await parquetShape(file.name)).columns : [];
  const all = { ...Object.fromEntries(columns.map((name) => [name, true])), ...(isObject(record) && record) };
  return Object.fromEntries(Object.entries(all).filter(([, value]) => !isEmpty(value)));
}

/** The fields of a plain text and its label, if the record has nothing else to learn. */
function textAndLabelOf(record: JsonObject): readonly [text: string, label: string] | undefined {
  // In a tokenized data set, `labels` are token ids.
  const columns = Object.keys(record).filter((name) => name !== 'labels' || !('input_ids' in record));
  const [text, label] = [columnAmong(columns, TEXT), columnAmong(columns, LABELS)];
  if (text === undefined || label === undefined || typeof record[text] !== 'string') return undefined;
  return layoutOfColumns(columns.filter((name) => name !== text)) === undefined ? [text, label] : undefined;
}

/**
 * A label counts as metadata, and gets only the reader's notice, if the run file sets `data.packing`, or if a new model
 * is pretrained on a Hub data set.
 *
 * @throws HelioError HELIO-1003 if the run would learn to continue texts that were given for their labels
 */
export async function refuseUnlearnedLabels(job: Job, files: readonly CorpusFile[]): Promise<void> {
  const named = namedData(job);
  const isHub = named.some(isHubDataset);
  const isMetadata = job.draft?.written['data.packing'] !== undefined || (isHub && job.model.base === undefined);
  if (isMetadata || namedFieldsOf(job.data) !== undefined) return;
  for (const file of files) {
    const found = textAndLabelOf(await firstRecordOf(file));
    if (found !== undefined) throw labelRefusal(isHub ? named[0]! : file.name, found, isHub);
  }
}

function labelRefusal(name: string, [text, label]: readonly [string, string], isHub: boolean): DataError {
  const download = isHub ? ' To get local files: hf download --repo-type dataset OWNER/NAME --local-dir FOLDER.' : '';
  return new DataError(
    'HELIO-1003',
    `${name} has texts with labels, and a language model would not learn ${shownName(label)}.`,
    (keys) => labelRemedy(text, label)(keys) + download,
  );
}

export async function answerNotices({ data }: Job, files: readonly CorpusFile[]): Promise<readonly string[]> {
  const named = namedFieldsOf(data);
  const first = files.find(({ kind }) => kind === 'lines');
  if (typeof named !== 'string' || first === undefined) return [];
  const record = await firstRecordOf(first);
  // Messages hold their own answers.
  if (Array.isArray(record[columnAmong(Object.keys(record), [named]) ?? named])) return [];
  return unreadAnswerNotices(Object.keys(record), named);
}
