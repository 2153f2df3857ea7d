import { once } from 'node:events';
import type { Command } from 'commander';
import { asTyped } from '../../util/command-prefix.ts';
import { coloured, json, plain } from '../../util/terminal-text.ts';

/** What every command is given. */
export interface CommandContext {
  readonly json: boolean;
  /** Folder of runs. */
  readonly runs: string;
  readonly environment: NodeJS.ProcessEnv;
}

/** Callbacks that connect a command's action to the program. */
export interface Around {
  /** Sets the exit status. */
  readonly finish: (status: number) => void;
  readonly context: () => CommandContext;
  /** Turns on JSON output. */
  readonly isJson: () => void;
}

/** Passed to the `register…` function of each file in `commands/`. */
export interface Registrar extends Around {
  readonly program: Command;
  /** Adds a top-level command that has `--json` and shows `examples` in its help. */
  readonly command: (name: string, description: string, examples: string) => Command;
}

/** One JSON object on stdout. */
export function printJson(value: unknown): void {
  process.stdout.write(`${json(value, 2)}\n`);
}

/** What a command prints; see `terminal-text.ts` for what of it may reach a terminal. */
export const print = (line: string): void => {
  process.stdout.write(`${coloured(asTyped(line))}\n`);
};

/** A sentence for the person at the keyboard, beside what the command prints. */
export const tell = (sentence: string): void => {
  process.stderr.write(`${plain(asTyped(sentence))}\n`);
};

export const colorful = (environment: NodeJS.ProcessEnv): boolean =>
  !environment.NO_COLOR && (process.stdout.isTTY === true || Boolean(environment.FORCE_COLOR));

export const ENDING = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const;

/** A signal reaches a process twice when it is sent to its whole group and passed on by its parent as well (npm does): that is one request. */
const SAME_REQUEST_MS = 500;

/** Aborts at Ctrl-C or a request to end; a second one ends at once. */
export function stopSignal(signals: readonly (typeof ENDING)[number][] = ENDING): AbortSignal {
  const controller = new AbortController();
  let sinceMs = 0;
  const stop = (): void => {
    if (!controller.signal.aborted) {
      sinceMs = performance.now();
      controller.abort();
    } else if (performance.now() - sinceMs > SAME_REQUEST_MS) process.exit(130);
  };
  for (const signal of signals) process.on(signal, stop);
  return controller.signal;
}

/** Resolves when it is aborted, or was. */
export async function untilAborted(signal: AbortSignal): Promise<void> {
  if (!signal.aborted) await once(signal, 'abort');
}

/** Calls back when stdin ends: for processes whose parent holds the other end. */
export function onParentGone(callback: () => void): void {
  process.stdin.on('end', callback).on('error', callback).resume();
}
