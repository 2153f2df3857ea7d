import { type ErrorCode, HelioError } from '../errors.ts';
import { integer } from '../format.ts';

export interface Source {
  /** The input's name for error messages: a path, or a phrase such as "The table people.csv". */
  readonly name: string;
  /** The code of the errors about this input. */
  readonly code: ErrorCode;
}

export const TABLE_LIMITS = {
  columns: 200_000,
  lineBytes: 2 ** 24,
  /** Maximum size of a text table or workbook, after decompression. */
  bytes: 2 ** 29 - 24,
  /** Maximum rows times columns. Every cell is held in memory. */
  cells: 2 ** 26,
} as const;

/** @example unreadable(source, 'line 3 has 4 cells', 'Correct the line.') */
export const unreadable = (source: Source, detail: string, remedy: string): HelioError =>
  new HelioError(source.code, `${source.name} cannot be read: ${detail}.`, remedy);

/** A cell for a message: quoted, escaped and cut. */
export function quoted(cell: unknown): string {
  const text = String(cell);
  return JSON.stringify(text.length > 60 ? `${text.slice(0, 60)}…` : text);
}

/** @example counted(1200, 'row') // "1,200 rows" */
export const counted = (count: number, noun: string): string => `${integer(count)} ${noun}${count === 1 ? '' : 's'}`;
