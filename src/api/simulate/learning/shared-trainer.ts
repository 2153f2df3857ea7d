import type { LocalTrainer } from '../../../island/trainer/local-trainer.ts';

/** A real trainer that simulated islands use one at a time, so that only one model is in memory. */
export class SharedTrainer {
  readonly #trainer: LocalTrainer;
  #tail: Promise<unknown> = Promise.resolve();

  /** @param trainer prepared, and not used elsewhere */
  constructor(trainer: LocalTrainer) {
    this.#trainer = trainer;
  }

  /** Runs `work` after all earlier work. The trainer's state is not reset in between. */
  inTurn<T>(work: (trainer: LocalTrainer) => Promise<T>): Promise<T> {
    const mine = this.#tail.then(() => work(this.#trainer));
    this.#tail = mine.catch(() => {});
    return mine;
  }

  release(): Promise<void> {
    return this.inTurn((trainer) => trainer.release());
  }
}
