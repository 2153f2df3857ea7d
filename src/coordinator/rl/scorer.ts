import { execFile } from 'node:child_process';
import path from 'node:path';
import type { RewardSettings } from '../../exchange/protocol/run-file/rl.ts';
import { HelioError } from '../../util/errors.ts';
import { ThreadClient } from '../../util/threads.ts';
import type { Outcome } from './reward-thread.ts';
import type { RewardInput } from './rewards.ts';

/** Built-in rewards take microseconds, unless a regular expression backtracks. */
const BUILTIN_TIMEOUT_S = 5;
const LOAD_TIMEOUT_S = 120;
/** Learners compute advantages in float32. */
const MAX_REWARD = 1e9;
const MAX_OUTPUT_BYTES = 2 ** 20;
const QUOTED_CHARS = 200;
const LOAD_REMEDY =
  'Write TypeScript or JavaScript with `export default`, then start or resume the run. For another language, use `kind: command`.';
const START_REMEDY =
  'List the program and each argument separately, such as `command: [python3, reward.py]`, then start or resume the run.';

/** Computes rewards one at a time, in a thread or a child process, so that none can block the coordinator. */
export class Scorer {
  readonly #reward: RewardSettings;
  readonly #folder: string;
  readonly #timeoutS: number;
  readonly #closed = new AbortController();
  #thread: ThreadClient | undefined;
  #queue: Promise<unknown> = Promise.resolve();

  /** @param folder base of the reward's relative paths */
  constructor(reward: RewardSettings, folder: string, builtinTimeoutS = BUILTIN_TIMEOUT_S) {
    this.#reward = reward;
    this.#folder = folder;
    this.#timeoutS = 'timeoutS' in reward ? reward.timeoutS : builtinTimeoutS;
  }

  /**
   * Scores one group. @param where the prompt's file and line
   * @throws HelioError HELIO-1014 at the first reward that throws, times out or is not a finite number
   */
  score(inputs: readonly RewardInput[], where: string): Promise<readonly number[]> {
    const rewards = this.#queue.then(async () => {
      const all: number[] = [];
      for (const input of inputs) all.push(this.#checked(await this.#outcomeOf(input), input, where));
      return all;
    });
    this.#queue = rewards.catch(() => {});
    return rewards;
  }

  async close(): Promise<void> {
    this.#closed.abort();
    await this.#thread?.end();
  }

  #checked(outcome: Outcome, { completion }: RewardInput, where: string): number {
    if ('reward' in outcome && Math.abs(outcome.reward) <= MAX_REWARD) return outcome.reward;
    const problem = 'problem' in outcome ? outcome.problem : `returned ${outcome.reward}`;
    const reward = this.#reward;
    const name = reward.kind === 'function' ? reward.file : reward.kind === 'command' ? reward.command[0] : reward.kind;
    const usualRemedy =
      'timeoutS' in reward
        ? 'Make it return a finite number within rl.reward.timeoutS for any completion, then start or resume the run.'
        : 'Simplify the pattern or schema: nested repetitions such as (a+)+ take exponential time.';
    throw new HelioError(
      'HELIO-1014',
      `The reward ${name} ${problem.slice(0, 2 * QUOTED_CHARS)} (prompt at ${where}, completion ${JSON.stringify(completion.slice(0, QUOTED_CHARS))}).`,
      ('remedy' in outcome && outcome.remedy) || usualRemedy,
    );
  }

  async #outcomeOf(input: RewardInput): Promise<Outcome> {
    const reward = this.#reward;
    if (this.#closed.signal.aborted) return { problem: 'was cancelled' };
    if (reward.kind === 'command') return this.#runCommand(reward, input);
    if (this.#thread === undefined) {
      this.#thread = new ThreadClient(new URL('./reward-thread', import.meta.url), 'reward');
      const source = reward.kind === 'function' ? path.resolve(this.#folder, reward.file) : reward;
      const loaded = await this.#call<string | null>('load', source, LOAD_TIMEOUT_S);
      if (typeof loaded === 'string') return { ...this.#endThread(loaded), remedy: LOAD_REMEDY };
      if (loaded !== null) return loaded;
    }
    return this.#call<Outcome>('score', input, this.#timeoutS);
  }

  /** Calls the thread, and ends it if the call hangs or crashes. */
  async #call<T>(method: string, argument: unknown, timeoutS: number): Promise<T | Outcome> {
    const late = Promise.withResolvers<never>();
    // After a stall, timers fire before I/O. `setImmediate` lets a reply that has arrived be read first.
    const timer = setTimeout(() => setImmediate(late.reject, TIMED_OUT), 1000 * timeoutS);
    try {
      return await Promise.race([this.#thread!.call<T>(method, [argument]), late.promise]);
    } catch (error) {
      return this.#endThread(error === TIMED_OUT ? tookLonger(timeoutS) : `crashed: ${(error as Error).message}`);
    } finally {
      clearTimeout(timer);
    }
  }

  #endThread(problem: string): Outcome {
    // Not awaited: a thread that is blocked in native code may never end.
    void this.#thread?.end();
    this.#thread = undefined;
    return { problem };
  }

  /** The completion is untrusted, so it reaches the program only on stdin, and no shell is involved. */
  #runCommand({ command, folder }: RewardSettings & { kind: 'command' }, input: RewardInput): Promise<Outcome> {
    const options = {
      cwd: path.resolve(this.#folder, folder),
      timeout: Math.ceil(1000 * this.#timeoutS),
      killSignal: 'SIGKILL',
      maxBuffer: MAX_OUTPUT_BYTES,
      signal: this.#closed.signal,
      windowsHide: true,
    } as const;
    return new Promise((resolve) => {
      const child = execFile(command[0]!, command.slice(1), options, (error, stdout, stderr) => {
        const last = stdout.trim().split('\n').at(-1)!.trim();
        if (error?.killed === true) resolve({ problem: tookLonger(this.#timeoutS) });
        else if (error?.code === 'ENOENT' || error?.code === 'EACCES')
          resolve({
            problem: `${error.code === 'ENOENT' ? 'was not found' : 'is not executable'} (working directory ${options.cwd})`,
            remedy: START_REMEDY,
          });
        else if (error !== null)
          resolve({ problem: `failed (${error.code ?? error.signal}): ${stderr.trim().slice(-QUOTED_CHARS)}` });
        else if (last === '' || Number.isNaN(Number(last)))
          resolve({ problem: `printed ${JSON.stringify(last)} instead of a number` });
        else resolve({ reward: Number(last) });
      });
      // A program may exit without reading its input.
      child.stdin?.on('error', () => {}).end(`${JSON.stringify(input, withoutBigInts)}\n`);
    });
  }
}

const TIMED_OUT = Symbol('timed out');
const tookLonger = (timeoutS: number): string => `took longer than ${timeoutS} s`;
export const withoutBigInts = (_: string, value: unknown): unknown => (typeof value === 'bigint' ? `${value}` : value);
