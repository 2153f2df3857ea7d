import { storedJobOf } from '../../coordinator/config/run-file.ts';
import { shortSummary } from '../../coordinator/report/short-summary.ts';
import type { Summary } from '../../coordinator/report/summary.ts';
import { reportLines } from '../../coordinator/report/summary-text.ts';
import { orUndefined } from '../../util/attempt.ts';
import { colorful, print, reportsToParent, tell } from './context.ts';

export const VERBOSE_OPTION = ['--verbose', 'print all details of the run and its result'] as const;

/** The width that is assumed for a pipe, and the width beyond which lines are hard to read. */
const [DEFAULT_COLUMNS, MAX_COLUMNS] = [80, 120];
/** In a narrower terminal, a line would hold little more than its label. */
const MIN_COLUMNS = 60;

export interface SummaryOptions {
  readonly verbose?: boolean | undefined;
  readonly environment: NodeJS.ProcessEnv;
  /** Sections about rented islands. The short summary has the first line of each, unless it is a heading. */
  readonly sections?: readonly (readonly string[])[];
}

/** Prints the result of a run that has ended. @param folder as it is shown to the user */
export function printSummary(summary: Summary, folder: string, options: SummaryOptions): void {
  const { verbose = false, environment, sections = [] } = options;
  // A parent reads the result as JSON on stdout, and shows this text to its user.
  const show = reportsToParent(environment) ? tell : print;
  // A damaged run file must not hide the result.
  const sample = orUndefined(() => storedJobOf(folder).sample);
  if (verbose) {
    for (const line of [...reportLines(summary, folder, colorful(environment), sample), ...sections.flat()]) show(line);
    return;
  }
  const columns = Math.min(MAX_COLUMNS, Math.max(MIN_COLUMNS, process.stdout.columns || DEFAULT_COLUMNS));
  const notes = sections.flatMap((lines) => lines.slice(0, 1)).filter((line) => !line.endsWith(':'));
  const { lines, overflow } = shortSummary(summary, folder, {
    columns,
    colorful: colorful(environment),
    sample,
    notes,
  });
  for (const warning of overflow) tell(`warning: ${warning}`);
  for (const line of lines) show(line);
}
