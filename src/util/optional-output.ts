/** Optional outputs of a run: report, model card, samples, trace. A failure to write one is only a warning. */
import type { Say } from './notices.ts';

/** @param what names the output, such as "report.html" */
export const optionalOutputWarning = (what: string, error: unknown): string =>
  `warning: ${what} could not be written; the result of the run is not affected. ${error instanceof Error ? error.message : String(error)}`;

/** Runs `make`, and turns its failure into a warning. @returns its result, or undefined after a failure */
export async function tryOptionalOutput<T>(
  what: string,
  warn: Say,
  make: () => T | Promise<T>,
): Promise<T | undefined> {
  try {
    return await make();
  } catch (error) {
    warn(optionalOutputWarning(what, error), 'output-failed');
    return undefined;
  }
}
