import { dataArePrivate } from '../../../data-loading/data-access.ts';
import type { Evaluation, StepResult } from '../../../ml/training/trainer.ts';
import { measuresOf, noiseOf } from '../../../privacy/federated-analytics/measures.ts';
import { withNoise } from '../../../privacy/federated-analytics/tally.ts';
import { toPairs } from '../../../privacy/secure-sum/whole-numbers.ts';
import { runKindOf } from '../../../protocol/run-file/run-kind.ts';
import { HelioError } from '../../../util/errors.ts';
import type { Assignment, IslandTrainer } from '../../core/trainer-interface.ts';
import { addAnswered, describeAnswered, readAnswered, requireEpsilon } from './answer-log.ts';
import { ownNumbers } from './question-data.ts';

const random = (bytes: number): Uint8Array => crypto.getRandomValues(new Uint8Array(bytes));

/**
 * Answers a federated analytics query through the trainer interface. It takes a single step, and its "parameters" are
 * the site's statistics plus its share of the noise. The step reports one token, to keep the row count private.
 */
export class QuestionTrainer implements IslandTrainer {
  readonly #say: (sentence: string) => void;
  #pairs: Float32Array<ArrayBuffer> | undefined;
  #recordAnswer = (): void => {};

  constructor(say: (sentence: string) => void) {
    this.#say = say;
  }

  async prepare({ run, job, data, fragments }: Assignment): Promise<void> {
    const kind = runKindOf(job);
    if (kind.name !== 'analytics') throw new TypeError('the run has no question');
    if (data.access.kind !== 'own') throw dataArePrivate();
    const { paths, answers } = data.access;
    const { question } = kind;
    const epsilon = noiseOf(question, measuresOf(question))?.epsilon ?? null;
    if (answers !== undefined) {
      const answered = readAnswered(answers.file);
      this.#say(describeAnswered(answered));
      requireEpsilon(answered, epsilon, answers.mostEpsilon);
      const columns = Object.keys(question.columns);
      this.#recordAnswer = () => {
        // Check the budget again: another query may have been answered meanwhile.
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
        'The coordinator expects a different number of values than its question produces.',
        'Install the same version of Heliotrope as the host.',
      );
    this.#say(`answering with statistics of ${rows} rows, which are summed with those of the other sites`);
  }

  async step(): Promise<StepResult> {
    // Log the privacy loss before any data can be sent.
    this.#recordAnswer();
    this.#recordAnswer = () => {};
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
