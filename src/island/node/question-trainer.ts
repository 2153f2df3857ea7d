import type { Evaluation, StepResult } from '../../ml/training/trainer.ts';
import { measuresOf, noiseOf } from '../../privacy/federated-analytics/measures.ts';
import { withNoise } from '../../privacy/federated-analytics/tally.ts';
import { toPairs } from '../../privacy/secure-sum/whole-numbers.ts';
import { isQuestion } from '../../protocol/question.ts';
import { HelioError } from '../../util/errors.ts';
import { dataArePrivate } from '../own-data.ts';
import type { Assignment, IslandTrainer } from '../trainer-interface.ts';
import { addAnswered, answeredWords, readAnswered, requireEpsilon } from './answered-file.ts';
import { ownNumbers } from './question-data.ts';

const random = (bytes: number): Uint8Array => crypto.getRandomValues(new Uint8Array(bytes));

/**
 * A site's part in a question. Its one step is to answer: what it then "has of the model" are its own numbers, with its part of the noise. How many rows it has it tells
 * nobody, so a step counts as one.
 */
export class QuestionTrainer implements IslandTrainer {
  readonly #say: (sentence: string) => void;
  #pairs: Float32Array<ArrayBuffer> | undefined;
  #writeDown = (): void => {};

  constructor(say: (sentence: string) => void) {
    this.#say = say;
  }

  async prepare({ run, job, data, fragments }: Assignment): Promise<void> {
    if (!isQuestion(job)) throw new TypeError('a run without a question');
    if (data.access.kind !== 'own') throw dataArePrivate();
    const { paths, answers } = data.access;
    const { question } = job;
    const epsilon = noiseOf(question, measuresOf(question))?.epsilon ?? null;
    if (answers !== undefined) {
      const answered = readAnswered(answers.file);
      this.#say(answeredWords(answered));
      requireEpsilon(answered, epsilon, answers.mostEpsilon);
      const columns = Object.keys(question.columns);
      this.#writeDown = () => {
        // Another question may have been answered since.
        requireEpsilon(readAnswered(answers.file), epsilon, answers.mostEpsilon);
        addAnswered(answers.file, { atS: Math.floor(Date.now() / 1000), run, columns, epsilon });
      };
    }
    const { rows, numbers, notes } = await ownNumbers(question, paths, this.#say);
    for (const note of notes) this.#say(note);
    this.#pairs = toPairs(withNoise(question, numbers, random));
    if (fragments.length !== 1 || fragments[0]!.elements !== this.#pairs.length)
      throw new HelioError(
        'HELIO-4006',
        'The coordinator expects other numbers than follow from its question.',
        'Install the version of Heliotrope that the host has.',
      );
    this.#say(`it answers with the numbers of ${rows} rows, added to those of the other sites`);
  }

  async step(): Promise<StepResult> {
    // Before anything of it can leave.
    this.#writeDown();
    this.#writeDown = () => {};
    return { loss: 0, gradNorm: 0, tokens: 1, skipped: false };
  }

  async snapshot(): Promise<Float32Array> {
    return this.#pairs!.slice();
  }

  async evaluate(): Promise<Evaluation> {
    return { lossSum: 0, tokens: 1 };
  }

  async skipTo(runStep: number): Promise<number> {
    return runStep;
  }

  async restore(): Promise<null> {
    return null;
  }

  async take(): Promise<void> {}
  async save(): Promise<void> {}
  async release(): Promise<void> {}
}
