import path from 'node:path';
import { z } from 'zod';
import { tryParseJson } from '../../../util/attempt.ts';
import { damagedFile, readStoredText, withFields } from '../../../util/json-file.ts';

/** A federated analytics query that this site answered. Privacy loss accumulates, so each is logged on one line. */
export interface Answered {
  /** Unix time in seconds. */
  readonly atS: number;
  readonly run: string;
  readonly columns: readonly string[];
  /** Privacy loss per row; null if the answer had no noise. */
  readonly epsilon: number | null;
}

const answeredSchema = withFields<Answered>(z.object({ epsilon: z.number().min(0).nullable() }));

/** The log's path in the folder that holds the site's key. */
export const answeredIn = (folder: string): string => path.join(folder, 'answered.jsonl');

/** @throws HelioError HELIO-3001 if the log is corrupt, which leaves the spent budget unknown */
export function readAnswered(file: string): readonly Answered[] {
  return (readStoredText(file) ?? '').split('\n').flatMap((line, i) => {
    if (line === '') return [];
    const { data } = answeredSchema.safeParse(tryParseJson(line));
    if (data !== undefined) return [data];
    throw damagedFile(
      file,
      `line ${i + 1} cannot be read, so the privacy budget that this site has spent is unknown`,
      'Restore it from a backup, or repair that line.',
    );
  });
}

/** Total ε by basic composition, which is an upper bound. */
export const epsilonIn = (answered: readonly Answered[]): number =>
  answered.reduce((sum, { epsilon }) => sum + (epsilon ?? 0), 0);
