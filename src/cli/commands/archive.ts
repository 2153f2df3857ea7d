import path from 'node:path';
import { RECEIPTS_FILE } from '../../coordinator/report/receipts-file.ts';
import { findRun } from '../../coordinator/run-folder/run-folder.ts';
import { isReportedFinished } from '../../coordinator/run-folder/summary-file.ts';
import { type ExportOptions, importRunArchive, writeRunArchive } from '../../ml/artifacts/archive/run-archive.ts';
import { count } from '../../util/format.ts';
import { runArgument } from '../../util/run-argument.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { type CommandContext, print, printJson, tell } from '../common/context.ts';

export interface ImportOptions {
  /** Also import the host's keys from the archive. Use this only for the importer's own runs. */
  readonly withKeys?: boolean;
}

export async function exportRun(name: string, options: ExportOptions, context: CommandContext): Promise<number> {
  const folder = findRun(context.runs, name);
  const { run, file } = await writeRunArchive(folder, options);
  if (context.json) printJson({ run, file });
  else
    print(
      `Exported ${run} to ${path.relative('', file)}. To import it on another machine: heliotrope runs import ${path.basename(file)}`,
    );
  return 0;
}

export async function importRun(file: string, options: ImportOptions, context: CommandContext): Promise<number> {
  const withKeys = options.withKeys === true;
  const imported = await importRunArchive(file, context.runs, withKeys);
  const { run, folder, keptAs, hasKeys, skippedFiles, damagedReceipts = 0, reads } = imported;
  if (damagedReceipts > 0)
    tell(
      `Could not import ${count(damagedReceipts, 'damaged line')} of receipts, kept in ${path.relative('', path.join(folder, RECEIPTS_FILE))}. Export the run again to get all its receipts.`,
    );
  if (context.json) printJson({ run, folder, keptAs: keptAs ?? null, keys: withKeys && hasKeys, reads });
  else {
    if (keptAs !== undefined) print(`the earlier run is kept in ${path.relative('', keptAs)}`);
    if (hasKeys && !withKeys)
      print("The host's keys in the file were not imported. For a run of your own, use --with-keys.");
    if (skippedFiles > 0) print(`Skipped ${count(skippedFiles, 'file')} that no run folder contains.`);
    if (reads.length > 0)
      print(
        `Its run.yaml reads ${sanitized(reads.join(', '))}: the archive names these paths, so check them before you resume.`,
      );
    const isFinished = isReportedFinished(folder);
    const named = runArgument(folder);
    const next = isFinished
      ? `It is finished: heliotrope status ${named}`
      : `To resume it: heliotrope train --resume ${named}, or serve --resume ${named}`;
    print(`${run} is in ${path.relative('', folder)}. ${next}`);
  }
  return 0;
}
