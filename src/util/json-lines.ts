/**
 * Reads JSON Lines logs. A crash or a full disk may tear the line that is being written, which is normal. Any other line
 * that cannot be used is damage: readers skip it and report it.
 */
import { count } from './format.ts';
import type { Say } from './notices.ts';

export interface ParsedLog<T> {
  readonly records: readonly T[];
  /** Line numbers, from 1. */
  readonly damaged: readonly number[];
}

/**
 * @param parse returns undefined for a line that is not a valid record
 * @param isRewritten whether the next line repeats a torn write, so that nothing is lost
 */
export function parseLog<T>(
  text: string,
  parse: (line: string) => T | undefined,
  isRewritten?: (line: string, next: string) => boolean,
): ParsedLog<T> {
  const [records, damaged] = [[] as T[], [] as number[]];
  const lines = text.split('\n');
  for (const [i, line] of lines.entries()) {
    const next = lines[i + 1];
    const record = line === '' ? undefined : parse(line);
    if (record !== undefined) records.push(record);
    else if (line !== '' && next !== undefined && !isRewritten?.(line, next)) damaged.push(i + 1);
  }
  return { records, damaged };
}

/** The first sentence of a notice. It never quotes the content. */
export const damagedLinesText = (file: string, firstLine: number, lines: number): string =>
  `${file} is damaged: line ${firstLine}${lines > 1 ? ` and ${count(lines - 1, 'later line')}` : ''} cannot be read.`;

/** @param consequence the sentence that says what is lost */
export function reportDamage(file: string, damaged: readonly number[], consequence: string, say?: Say): void {
  if (damaged.length > 0) say?.(`${damagedLinesText(file, damaged[0]!, damaged.length)} ${consequence}`);
}
