import path from 'node:path';
import type { ParameterArrays } from '../../ml/tensor/parameters.ts';
import { type Answer, answerOf } from '../../privacy/federated-analytics/answer.ts';
import { SITES } from '../../privacy/federated-analytics/measures.ts';
import { fromPairs } from '../../privacy/secure-sum/whole-numbers.ts';
import type { Asking } from '../../protocol/run-file/job.ts';
import { answerPage } from '../../report/answer-page.ts';
import { answerCsv } from '../../report/question-text.ts';
import { writeWhole } from '../../util/files.ts';
import { byProductWarning } from '../../util/optional-output.ts';
import { NUMBERS } from '../prepare/prepare-question.ts';

/**
 * Writes the answer to the run's folder as JSON, CSV and HTML.
 * @returns undefined if no secure sum was completed
 */
export function concludeQuestion(
  folder: string,
  { name, question }: Asking,
  totals: ParameterArrays,
  warn: (sentence: string) => void = () => {},
): Answer | undefined {
  const numbers = fromPairs(totals.get(NUMBERS)!);
  if (numbers[SITES] === 0) return undefined;
  const answer = answerOf(question, numbers);
  writeWhole(path.join(folder, 'answer.json'), `${JSON.stringify(answer, null, 2)}\n`);
  for (const [file, content] of [
    ['answer.csv', answerCsv(answer)],
    ['report.html', answerPage(name, answer)],
  ] as const) {
    try {
      writeWhole(path.join(folder, file), content);
    } catch (error) {
      warn(byProductWarning(file, error));
    }
  }
  return answer;
}
