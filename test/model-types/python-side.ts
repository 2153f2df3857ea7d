import { spawn } from 'node:child_process';
import { once } from 'node:events';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { forkedPython } from '../pytorch/python.ts';

export class StepError extends Error {
  readonly step: string;
  /** Whether the error is Heliotrope's refusal of a model. */
  readonly isRefusal: boolean;

  constructor(step: string, message: string, isRefusal: boolean) {
    super(`${step}: ${message}`);
    this.step = step;
    this.isRefusal = isRefusal;
  }
}

/** One process of library_types.py, which runs its functions on request. */
export class PythonSide {
  readonly #child = spawn(forkedPython(), [path.join(import.meta.dirname, 'library_types.py')], {
    stdio: ['pipe', 'pipe', 'inherit'],
  });
  readonly #answers = createInterface({ input: this.#child.stdout })[Symbol.asyncIterator]();

  async ask<T>(step: string, argument: unknown = '', folder = ''): Promise<T> {
    this.#child.stdin.write(`${JSON.stringify([step, argument, folder])}\n`);
    const { value, error, isRefusal } = JSON.parse((await this.#answers.next()).value);
    if (error !== undefined) throw new StepError(step, error, isRefusal);
    return value;
  }

  async close(): Promise<void> {
    this.#child.stdin.end();
    if (this.#child.exitCode === null) await once(this.#child, 'exit');
  }
}
