import { chacha20 } from '@noble/ciphers/chacha.js';
import { dataArePrivate } from '../../../data/loading/data-access.ts';
import { withNoise } from '../../../exchange/privacy/federated-analytics/tally.ts';
import { toPairs } from '../../../exchange/privacy/secure-sum/whole-numbers.ts';
import { runKindOf } from '../../../exchange/protocol/run-file/run-kind.ts';
import type { Evaluation, StepResult } from '../../../ml/training/trainer.ts';
import { HelioError } from '../../../util/errors.ts';
import type { Assignment, IslandTrainer } from '../../core/trainer-interface.ts';
import { PrivacyLedger } from '../ledger/privacy-ledger.ts';
import { ownNumbers } from './question-data.ts';

/** The ChaCha20 keystream of a secret 32-byte seed. */
function randomFrom(seed: Uint8Array): (bytes: number) => Uint8Array {
  let block = 0;
  return (bytes) => {
    const stream = chacha20(seed, new Uint8Array(12), new Uint8Array(bytes), undefined, block);
    block += Math.ceil(bytes / 64);
    return stream;
  };
}

/**
 * Answers a federated analytics query through the trainer interface. It takes a single step, and its "parameters" are
 * the site's statistics plus its share of the noise. The step reports one token, to keep the row count private.
 */
export class QuestionTrainer implements IslandTrainer {
  readonly #say: (sentence: string) => void;
  #pairs: Float32Array<ArrayBuffer> | undefined;
  #answer: (() => Float32Array<ArrayBuffer>) | undefined;

  constructor(say: (sentence: string) => void) {
    this.#say = say;
  }

  async prepare({ run, job, data, fragments }: Assignment): Promise<void> {
    const kind = runKindOf(job);
    if (kind.name !== 'analytics') throw new TypeError('the run has no question');
    if (data.access.kind !== 'own') throw dataArePrivate();
    const { paths, ledger } = data.access;
    const { question } = kind;
    const { rows, numbers, notes } = await ownNumbers(question, paths, this.#say);
    for (const note of notes) this.#say(note);
    this.#answer = () => {
      const seed = ledger && new PrivacyLedger(ledger).spendAnswer(run, question, numbers);
      return toPairs(withNoise(question, numbers, randomFrom(seed ?? crypto.getRandomValues(new Uint8Array(32)))));
    };
    if (fragments.length !== 1 || fragments[0]!.elements !== toPairs(numbers).length)
      throw new HelioError(
        'HELIO-4006',
        'The coordinator expects a different number of values than its question produces.',
        'Install the same version of Heliotrope as the host.',
      );
    this.#say(`answering with statistics of ${rows} rows, which are summed with those of the other sites`);
  }

  async step(): Promise<StepResult> {
    return { loss: 0, gradNorm: 0, tokens: 1, skipped: false };
  }

  async snapshot(): Promise<Float32Array> {
    // The values exist only once the ledger has recorded them.
    this.#pairs ??= this.#answer!();
    return this.#pairs.slice();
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
