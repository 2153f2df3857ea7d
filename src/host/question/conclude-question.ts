import path from 'node:path';
import { writeWhole } from '../../files.ts';
import type { ParameterArrays } from '../../ml/tensor/parameters.ts';
import { type Answer, answerOf } from '../../privacy/question/answer.ts';
import { SITES } from '../../privacy/question/measures.ts';
import { fromPairs } from '../../privacy/secure-sum/whole-numbers.ts';
import type { Asking } from '../../protocol/question.ts';
import { byProductWarning } from '../report/by-product.ts';
import { answerPage } from './answer-page.ts';
import { NUMBERS } from './prepare-question.ts';
import { answerCsv } from './question-words.ts';

/** Writes the answer into the run's folder: as JSON, for a spreadsheet, and as a page. @returns undefined where no sum was opened */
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
