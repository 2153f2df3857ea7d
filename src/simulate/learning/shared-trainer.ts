import type { LocalTrainer } from '../../island/trainer/local-trainer.ts';

/** A real island's trainer that many simulated ones use, one after the other: so there is one model in memory, however many there are. */
export class SharedTrainer {
  readonly #trainer: LocalTrainer;
  #tail: Promise<unknown> = Promise.resolve();

  /** @param trainer prepared, and nobody else's */
  constructor(trainer: LocalTrainer) {
    this.#trainer = trainer;
  }

  /** @param work finds the trainer as whoever came before left it */
  inTurn<T>(work: (trainer: LocalTrainer) => Promise<T>): Promise<T> {
    const mine = this.#tail.then(() => work(this.#trainer));
    this.#tail = mine.catch(() => {});
    return mine;
  }

  release(): Promise<void> {
    return this.inTurn((trainer) => trainer.release());
  }
}
