import path from 'node:path';
import { findRun } from '../../coordinator/run-folder/run-folder.ts';
import { predictFiles } from '../../ml/predict/predict-files.ts';
import { csvLines, jsonRows, jsonSummary, type Predictions } from '../../ml/predict/predictions.ts';
import { writePiecesAtomic } from '../../util/files.ts';
import { count } from '../../util/format.ts';
import { json, plain } from '../../util/terminal-text.ts';
import { type CommandContext, printJson, type Registrar, tell } from '../common/context.ts';

export interface PredictOptions {
  readonly data: readonly string[];
  readonly out?: string;
}

export function registerPredict({ command, finish, context }: Registrar): void {
  command(
    'predict <run>',
    'write a prediction for each new row or image, as CSV or JSON',
    '  heliotrope predict latest --data new-rows.csv\n  heliotrope predict latest --data photos/ --out predictions.csv',
  )
    .requiredOption('--data <path...>', 'tables, PNG or JPEG images, or folders of them')
    .option('--out <file>', 'a .csv, .tsv or .json file to write; default: stdout')
    .action(async (run: string, options: PredictOptions) => finish(await predict(run, options, context())));
}

/** Writes a prediction for each new row or image. Notices go to stderr, so that stdout holds only the result. */
export async function predict(run: string, { data, out }: PredictOptions, context: CommandContext): Promise<number> {
  const folder = findRun(context.runs, run);
  const predictions = await predictFiles(folder, data, out);
  const summary = { run: folder, ...jsonSummary(predictions) };
  const extension = path.extname(out ?? '').toLowerCase();
  const isJson = extension === '.json' || (context.json && extension !== '.csv' && extension !== '.tsv');
  const lines = isJson ? jsonLines(summary, predictions) : csvLines(predictions, extension === '.tsv' ? '\t' : ',');
  if (out === undefined) await printLines(lines);
  else writePiecesAtomic(out, chunks(lines));
  for (const notice of predictions.notices) tell(notice);
  if (out === undefined) return 0;
  if (context.json) printJson({ ...summary, out: path.resolve(out) });
  else tell(`Wrote ${count(predictions.rows.filter(({ outputs }) => outputs).length, 'prediction')} to ${out}.`);
  return 0;
}

/** One JSON object, with one prediction on each line. A single string could exceed the engine's limit. */
function* jsonLines(summary: object, predictions: Predictions): Generator<string> {
  yield `${json(summary).slice(0, -1)},"predictions":[`;
  let separator = '\n';
  for (const row of jsonRows(predictions)) {
    yield separator + json(row);
    separator = ',\n';
  }
  yield '\n]}\n';
}

const CHUNK_CHARACTERS = 2 ** 16;

function* chunks(lines: Iterable<string>): Generator<Buffer> {
  let chunk = '';
  for (const line of lines) {
    chunk += line;
    if (chunk.length < CHUNK_CHARACTERS) continue;
    yield Buffer.from(chunk);
    chunk = '';
  }
  yield Buffer.from(chunk);
}

/** Prints to stdout. Control characters are removed for a terminal, and kept for a pipe. */
async function printLines(lines: Iterable<string>): Promise<void> {
  const { stdout } = process;
  for (const chunk of chunks(lines)) {
    const text = stdout.isTTY ? plain(chunk.toString()) : chunk;
    // A reader such as `head` may close the pipe early.
    if (await new Promise((resolve) => stdout.write(text, resolve))) return;
  }
}
