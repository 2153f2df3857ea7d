/** Validates a run's language models on the host, in a child process, so that a lack of memory cannot end the run. */

import { type ChildProcess, fork } from 'node:child_process';
import type { LanguageConfig } from '../../../ml/models/model.ts';
import type { BaseStorage } from '../../../ml/models/quantization.ts';
import type { ParameterArrays } from '../../../ml/tensor/parameters.ts';

export interface Measured {
  readonly loss: number;
  /** The targets, or the preference pairs. */
  readonly tokens: number;
  readonly accuracy?: number | undefined;
  readonly sourceLosses?: Readonly<Record<string, number>> | undefined;
}

/** The base into which an adapter is merged. With `unmerged`, it stays beside the original base. */
type MergedInto = BaseStorage | 'unmerged';

export type MeasureRequest =
  | { readonly kind: 'open'; readonly folder: string; readonly model: LanguageConfig }
  /** `trained`: a LoRA adapter, the model in the run's folder, or undefined for the base alone. */
  | { readonly kind: 'measure'; readonly trained: ParameterArrays | 'saved' | undefined; readonly base: MergedInto };

export interface MeasureReply {
  readonly measured?: Measured;
  readonly failure?: string;
  /** The failure is the model's, and not the host's. */
  readonly isNotFinite?: boolean;
}

/** A pass over the validation data is not begun if it is expected to take longer. */
export const MAX_PASS_S = 15 * 60;
/** The limit for all passes together. */
const TIMEOUT_MS = 3 * MAX_PASS_S * 1000;

const PROCESS = new URL(`./measure-process${import.meta.url.endsWith('.ts') ? '.ts' : '.js'}`, import.meta.url);

/** Starts its process on first use. One call may be in progress at a time, and after a failure all calls fail. */
export class HostValidation {
  readonly #open: MeasureRequest;
  readonly #signal: AbortSignal | undefined;
  readonly #onStart: () => void;
  #child: ChildProcess | undefined;
  #ended: Promise<MeasureReply> | undefined;
  #failure: string | undefined;
  #isNotFinite = false;

  /** @param onStart called once the host is known to be able to validate */
  constructor(folder: string, model: LanguageConfig, onStart: () => void, signal?: AbortSignal) {
    this.#open = { kind: 'open', folder, model };
    this.#onStart = onStart;
    this.#signal = signal;
  }

  /** Why a measurement is missing, as a clause. */
  get failure(): string | undefined {
    return this.#failure;
  }

  /** Whether the measurement is missing because the model's output is not finite. */
  get isNotFinite(): boolean {
    return this.#isNotFinite;
  }

  /** False if this host cannot validate the model, or has failed to. */
  async isAble(): Promise<boolean> {
    if (this.#child === undefined) await this.#start();
    return this.#failure === undefined;
  }

  /**
   * The loss of the weights that `savingTrained` would write, as `heliotrope eval` computes it. A GPU uses 16 bits.
   * @returns undefined after a failure
   */
  async measure(
    trained: (() => ParameterArrays) | 'saved' | undefined,
    base: MergedInto,
  ): Promise<Measured | undefined> {
    if (!(await this.isAble())) return undefined;
    return this.#ask({ kind: 'measure', trained: trained === 'saved' ? trained : trained?.(), base });
  }

  async close(): Promise<void> {
    if (this.#child?.connected === true) this.#child.disconnect();
    await this.#ended;
  }

  async #start(): Promise<void> {
    const child = fork(PROCESS, { stdio: ['ignore', 'ignore', 'ignore', 'ipc'], serialization: 'advanced' });
    this.#child = child;
    this.#ended = new Promise((resolve) => {
      const kill = (why: string) => (): void => {
        this.#failure ??= why;
        child.kill('SIGKILL');
      };
      const interrupt = kill('the run was stopped');
      const timer = setTimeout(kill(`it took more than ${TIMEOUT_MS / 60_000} minutes`), TIMEOUT_MS);
      const end = (failure: string): void => {
        clearTimeout(timer);
        this.#signal?.removeEventListener('abort', interrupt);
        resolve({ failure });
      };
      child.on('error', (error) => end(error.message));
      child.once('exit', (code, by) => end(`its process ended with ${by ?? `exit status ${code}`}`));
      this.#signal?.addEventListener('abort', interrupt);
      if (this.#signal?.aborted === true) interrupt();
    });
    await this.#ask(this.#open);
    if (this.#failure === undefined) this.#onStart();
  }

  async #ask(request: MeasureRequest): Promise<Measured | undefined> {
    const child = this.#child!;
    const reply = new Promise<MeasureReply>((resolve) => child.once('message', resolve));
    // If the request cannot be sent, the process has ended.
    child.send(request, () => {});
    const { measured, failure, isNotFinite = false } = await Promise.race([reply, this.#ended!]);
    this.#failure ??= failure;
    this.#isNotFinite = isNotFinite;
    return measured;
  }
}
