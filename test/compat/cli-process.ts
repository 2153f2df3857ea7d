import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { MAIN, ROOT } from '../e2e/command.ts';

/**
 * Bundles a release's CLI with its own script (from 0.4.0 on). Without a compile cache, that is much cheaper than
 * stripping the types of its sources in each process and thread.
 * @returns what {@link CliProcess} takes: the bundle, or the checkout if it lacks the bundler
 */
export function bundleOf(checkout: string): string | { readonly main: string } {
  if (!existsSync(path.join(checkout, 'node_modules/rolldown'))) return checkout;
  // Up to 0.5.0, only the tests had a bundle.
  const [script, output] = existsSync(path.join(checkout, 'scripts/build/bundle.mjs'))
    ? ['scripts/build/bundle.mjs', 'dist']
    : ['scripts/test/bundle-cli.ts', '.heliotrope/bundle'];
  execFileSync(process.execPath, [script], { cwd: checkout, stdio: 'pipe' });
  return { main: path.join(checkout, output, 'cli/main.js') };
}

const mainOf = (checkout: string): string =>
  path.resolve(checkout) === ROOT ? MAIN : path.join(checkout, 'src/cli/main.ts');

/** The `heliotrope` command of any checkout, in a process of its own. Its home is `home/` in its working folder. */
export class CliProcess {
  readonly #child;
  readonly #closed: Promise<unknown>;
  #isClosed = false;
  stdout = '';
  stderr = '';

  constructor(
    checkout: ReturnType<typeof bundleOf>,
    cwd: string,
    args: readonly string[],
    environment: NodeJS.ProcessEnv = {},
  ) {
    const env = { ...process.env, NO_COLOR: '1', HELIOTROPE_HOME: path.join(cwd, 'home'), ...environment };
    const main = typeof checkout === 'string' ? mainOf(checkout) : checkout.main;
    this.#child = spawn(process.execPath, [main, ...args], { cwd, env });
    this.#child.stdout.setEncoding('utf8').on('data', (text) => {
      this.stdout += text;
    });
    this.#child.stderr.setEncoding('utf8').on('data', (text) => {
      this.stderr += text;
    });
    this.#closed = once(this.#child, 'close').then(() => {
      this.#isClosed = true;
    });
  }

  /** Waits until the output matches. @returns the first group of the match, or all of it */
  async prints(pattern: RegExp): Promise<string> {
    for (const deadlineMs = Date.now() + OUTPUT_TIMEOUT_MS; ; await sleep(10)) {
      const match = pattern.exec(this.stdout) ?? pattern.exec(this.stderr);
      if (match !== null) return match[1] ?? match[0];
      if (this.#isClosed || Date.now() > deadlineMs) throw this.#failure(`did not print ${pattern}`);
    }
  }

  /** The invitation link that `serve --jsonl` prints. */
  link(): Promise<string> {
    return this.prints(/"invitation":"([^"]+)"/);
  }

  /** @returns its standard output @throws Error unless it exits with status 0 */
  async succeeds(): Promise<string> {
    await this.#closed;
    if (this.#child.exitCode !== 0) throw this.#failure(`exited with ${this.#child.exitCode}`);
    return this.stdout;
  }

  async stop(signal: NodeJS.Signals = 'SIGKILL'): Promise<void> {
    this.#child.kill(signal);
    await this.#closed;
  }

  #failure(what: string): Error {
    const command = this.#child.spawnargs.slice(1).join(' ');
    return new Error(`${command} ${what}:\n${this.stdout.slice(-3_000)}\n${this.stderr.slice(-3_000)}`);
  }
}

const OUTPUT_TIMEOUT_MS = 400_000;

/** A language model of 3,000 parameters, trained on `text.txt`. Every release accepts this run file. */
export const tinyRunFile = (steps: number, islands = 1): string => `data: text.txt
tokenizer: { vocabularySize: 272 }
model: { layers: 1, width: 8, heads: 1 }
context: 16
batch: 2
islands: ${islands}
outer: { innerSteps: 10 }
stop: { steps: ${steps} }
evaluation: { tokens: 256 }
sample: { tokens: 4 }
`;

/** Options of `provide` for a home that always trains. */
export const PROVIDER_OPTIONS: readonly string[] =
  '--yes --lat 48 --lon 8 --time-zone Europe/Berlin --pv-peak none --mode always --threads 1 --price 5 --grace-period 1s'.split(
    ' ',
  );
