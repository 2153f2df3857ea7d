import { appendFileSync, existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { makeFolder } from '../../util/files.ts';

/** A question that a site has answered. What several say of one row adds up: so they are written down, one a line. */
export interface Answered {
  /** Seconds since 1970. */
  readonly atS: number;
  readonly run: string;
  readonly columns: readonly string[];
  /** What the answer says about any one row at most; null where it had no noise. */
  readonly epsilon: number | null;
}

/** In the folder where a site keeps its key. */
export const answeredIn = (folder: string): string => path.join(folder, 'answered.jsonl');

/** @throws HelioError HELIO-3001 when it is damaged: then nobody knows what was said */
export function readAnswered(file: string): readonly Answered[] {
  if (!existsSync(file)) return [];
  try {
    const lines = readFileSync(file, 'utf8').split('\n');
    return lines.filter((line) => line !== '').map((line) => JSON.parse(line) as Answered);
  } catch {
    throw new HelioError(
      'HELIO-3001',
      `${file}, where this site writes down which questions it has answered, cannot be read.`,
      'Restore it from a copy, or correct its last line.',
    );
  }
}

/** The simple sum, which is never too low. */
export const epsilonIn = (answered: readonly Answered[]): number =>
  answered.reduce((sum, { epsilon }) => sum + (epsilon ?? 0), 0);

/**
 * Before a question is answered.
 *
 * @param most that all answers of this site may say about any one row
 * @throws HelioError HELIO-4012 when this one would say more
 */
export function requireEpsilon(answered: readonly Answered[], epsilon: number | null, most: number | undefined): void {
  if (most === undefined) return;
  const spent = epsilonIn(answered);
  if (epsilon !== null && spent + epsilon <= most) return;
  throw new HelioError(
    'HELIO-4012',
    epsilon === null
      ? 'The question is asked without noise, and this site answers only with differential privacy.'
      : `The question says ε ${epsilon.toFixed(2)} about a row, and this site lets it say no more than ${Math.max(0, most - spent).toFixed(2)}.`,
    epsilon === null ? 'Add question.differentialPrivacy.' : 'Ask with a smaller ε, or ask the site.',
  );
}

/** @throws HelioError HELIO-3002 to 3004 when it cannot be written: then nothing is handed in */
export function addAnswered(file: string, answered: Answered): void {
  try {
    makeFolder(path.dirname(file));
    appendFileSync(file, `${JSON.stringify(answered)}\n`, { mode: 0o600 });
  } catch (error) {
    throw explainSystemError(error, `write ${file}`);
  }
}

/** For its owner. */
export function answeredWords(answered: readonly Answered[]): string {
  if (answered.length === 0) return 'this site has answered no question before';
  const plain = answered.filter(({ epsilon }) => epsilon === null).length;
  const last = new Date(1000 * answered.at(-1)!.atS).toISOString().slice(0, 10);
  return `this site has answered ${answered.length} before, the last on ${last}: ε ${epsilonIn(answered).toFixed(2)} in all${plain === 0 ? '' : `, and ${plain} without noise`}`;
}
