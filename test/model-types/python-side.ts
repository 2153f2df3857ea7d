import { type ChildProcessByStdio, spawn } from 'node:child_process';
import { once } from 'node:events';
import path from 'node:path';
import { createInterface } from 'node:readline';
import type { Readable, Writable } from 'node:stream';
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

/** One process of a script in this folder, which runs its functions on request. */
export class PythonSide {
  readonly #child: ChildProcessByStdio<Writable, Readable, null>;
  readonly #answers: AsyncIterator<string>;

  constructor(script = 'library_types.py') {
    this.#child = spawn(forkedPython(), [path.join(import.meta.dirname, script)], {
      stdio: ['pipe', 'pipe', 'inherit'],
    });
    this.#answers = createInterface({ input: this.#child.stdout })[Symbol.asyncIterator]();
  }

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
