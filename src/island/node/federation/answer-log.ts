/** Reads the log of answered queries that versions before 0.4.0 kept. The privacy ledger has replaced it. */
import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { HelioError } from '../../../util/errors.ts';

/** A federated analytics query that this site answered. Privacy loss accumulates, so each is logged on one line. */
export interface Answered {
  /** Unix time in seconds. */
  readonly atS: number;
  readonly run: string;
  readonly columns: readonly string[];
  /** Privacy loss per row; null if the answer had no noise. */
  readonly epsilon: number | null;
}

/** The log's path in the folder that holds the site's key. */
export const answeredIn = (folder: string): string => path.join(folder, 'answered.jsonl');

/** @throws HelioError HELIO-3001 if the log is corrupt, which leaves the spent budget unknown */
export function readAnswered(file: string): readonly Answered[] {
  if (!existsSync(file)) return [];
  try {
    const lines = readFileSync(file, 'utf8').split('\n');
    return lines.filter((line) => line !== '').map((line) => JSON.parse(line) as Answered);
  } catch {
    throw new HelioError(
      'HELIO-3001',
      `${file}, the log of questions that this site has answered, cannot be read.`,
      'Restore it from a backup, or repair its last line.',
    );
  }
}

/** Total ε by basic composition, which is an upper bound. */
export const epsilonIn = (answered: readonly Answered[]): number =>
  answered.reduce((sum, { epsilon }) => sum + (epsilon ?? 0), 0);
