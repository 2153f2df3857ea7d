import path from 'node:path';
import { type ColumnReport, reportTable } from '../../data/tables/column-report.ts';
import type { Contract } from '../../island/core/contract.ts';
import { withOwnData } from '../../island/core/data-access.ts';
import type { Preparation } from '../../island/node/data/preparation.ts';
import { openOwnExamples } from '../../island/node/data/run-data.ts';
import { answeredIn, describeAnswered, readAnswered } from '../../island/node/federation/answer-log.ts';
import { ownNumbers } from '../../island/node/federation/question-data.ts';
import { type RunOffer, readTerms } from '../../island/node/federation/read-terms.ts';
import { stateFolder } from '../../island/node/storage/state-folder.ts';
import { type AnalyticsJob, isQuestion } from '../../protocol/run-file/job.ts';
import { columnLines } from '../../report/column-text.ts';
import { contractLines } from '../../report/contract-text.ts';
import { numberLines } from '../../report/question-terms.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { count } from '../../util/format.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { type CommandContext, print, printJson, stopSignal } from '../common/context.ts';
import { type PreviewOptions, previewConnection, previewIdentity } from '../common/run-preview.ts';

export interface ReviewOptions extends PreviewOptions {
  readonly data?: readonly string[];
  readonly out: string;
}

/** `site review`: prints a run's terms and saves them as a contract to approve. It trains and uploads nothing. */
export async function review(options: ReviewOptions, context: CommandContext): Promise<number> {
  const identity = await previewIdentity(options, context);
  const offer = await readTerms(identity, previewConnection(options, identity.say), stopSignal());
  if (offer === undefined) return 130;
  const contract: Contract = { terms: offer.terms, approval: null };
  writeFileAtomic(options.out, `${JSON.stringify(contract, null, 2)}\n`);
  if (!context.json) for (const line of contractLines(offer.terms)) print(line);
  const more = options.data === undefined ? {} : await checkOwnData(offer, options, context);
  if (context.json) printJson({ ...contract, ...more });
  else print(`\nThe full terms are in ${options.out}. If this site agrees: heliotrope site approve ${options.out}`);
  return 0;
}

/** Checks the site's data against the run, and prints the findings. */
async function checkOwnData(offer: RunOffer, { data, state }: ReviewOptions, context: CommandContext): Promise<object> {
  const files = data!.map((file) => path.resolve(file));
  const { job } = offer;
  if (isQuestion(job)) return previewAnswer(job, files, answeredIn(state ?? stateFolder(context.environment)), context);
  const preparation = JSON.parse(offer.preparation) as Preparation;
  // Text has no columns.
  if (preparation.kind === 'text') return {};
  let columns: readonly ColumnReport[] = [];
  if (preparation.kind === 'table') {
    columns = await reportTable(files, preparation.layout, preparation.scaling);
    if (!context.json) for (const line of columnLines(columns)) print(sanitized(line));
  }
  // Fails with the same errors as `join` if the data cannot be trained on.
  const { rows, notices = [] } = await openOwnExamples(withOwnData(job, files), preparation, files);
  const form = preparation.kind === 'table' ? 'with the columns' : 'with the size and classes';
  if (!context.json) print(`${'your data'.padEnd(14)} ${count(rows.length, 'example')}, ${form} that the run reads`);
  if (!context.json) for (const notice of notices) print(sanitized(notice));
  return { examples: rows.length, columns, notices };
}

async function previewAnswer(
  { question }: AnalyticsJob,
  files: readonly string[],
  answered: string,
  { json: asJson }: CommandContext,
): Promise<object> {
  const own = await ownNumbers(question, files, () => {});
  if (asJson) return { numbers: [...own.numbers] };
  print(`\nSums over ${count(own.rows, 'row')} of your data, before noise and masking. Only these would be uploaded:`);
  for (const line of [...numberLines(question, own.numbers), ...own.notes]) print(sanitized(line));
  print(`\nEarlier queries: ${describeAnswered(readAnswered(answered))}.`);
  return {};
}
