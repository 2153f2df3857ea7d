import { appendFileSync } from 'node:fs';
import path from 'node:path';
import { type Answered, epsilonIn } from '../src/island/node/federation/answer-log.ts';
import { explainSystemError, HelioError } from '../src/util/errors.ts';
import { makeFolder } from '../src/util/files.ts';

/** @throws HelioError HELIO-4012 if the query would exceed `maxEpsilon`, the site's budget per row over all answers */
export function requireEpsilon(
  answered: readonly Answered[],
  epsilon: number | null,
  maxEpsilon: number | undefined,
): void {
  if (maxEpsilon === undefined) return;
  const spent = epsilonIn(answered);
  if (epsilon !== null && spent + epsilon <= maxEpsilon) return;
  throw new HelioError(
    'HELIO-4012',
    epsilon === null
      ? 'The question is asked without noise, but this site answers only with differential privacy.'
      : `The question costs ε ${epsilon.toFixed(2)} per row, but this site's remaining privacy budget is ${Math.max(0, maxEpsilon - spent).toFixed(2)}.`,
    epsilon === null ? 'Add question.differentialPrivacy.' : 'Use a smaller ε, or ask the site to raise its budget.',
  );
}

/** @throws HelioError HELIO-3002 to 3004 if the log cannot be written; the answer is then not sent */
export function addAnswered(file: string, answered: Answered): void {
  try {
    makeFolder(path.dirname(file));
    appendFileSync(file, `${JSON.stringify(answered)}\n`, { mode: 0o600 });
  } catch (error) {
    throw explainSystemError(error, `write ${file}`);
  }
}

export function describeAnswered(answered: readonly Answered[]): string {
  if (answered.length === 0) return 'this site has not answered any question yet';
  const plain = answered.filter(({ epsilon }) => epsilon === null).length;
  const last = new Date(1000 * answered.at(-1)!.atS).toISOString().slice(0, 10);
  return `questions answered by this site: ${answered.length}, the last on ${last}; total ε ${epsilonIn(answered).toFixed(2)}${plain === 0 ? '' : `, and ${plain} without noise`}`;
}
