import { once } from 'node:events';
import type { Command } from 'commander';
import { withCommandPrefix } from '../../util/command-prefix.ts';
import { lineOf, type Notice, type NoticeCode } from '../../util/notices.ts';
import { STOP_SIGNALS } from '../../util/platform/processes.ts';
import { coloured, json, plain } from '../../util/terminal-text.ts';

export interface CommandContext {
  readonly json: boolean;
  /** Absolute path of the folder that stores runs. Reading it throws HELIO-1006 if the user has named a file. */
  readonly runs: string;
  readonly environment: NodeJS.ProcessEnv;
}

/** Callbacks that connect a command's action to the program. */
export interface CommandCallbacks {
  readonly finish: (status: number) => void;
  readonly context: () => CommandContext;
  /** Turns on JSON output. */
  readonly isJson: () => void;
}

/** Passed to the `register…` function of each file in `commands/`. */
export interface Registrar extends CommandCallbacks {
  readonly program: Command;
  /** Adds a top-level command that has `--json` and shows `examples` in its help. */
  readonly command: (name: string, description: string, examples: string) => Command;
}

export function printJson(value: unknown): void {
  process.stdout.write(`${json(value, 2)}\n`);
}

/** Prints a line of the result on stdout, without control sequences other than colors (`terminal-text.ts`). */
export const print = (line: string): void => {
  process.stdout.write(`${coloured(withCommandPrefix(line))}\n`);
};

/** Whether a parent reads stderr as lines of JSON: another command, or the Python package. */
export const reportsToParent = (environment: NodeJS.ProcessEnv): boolean => environment.HELIOTROPE_NOTICES === 'json';

/** Prints a notice on stderr: as text, or as JSON for a parent that reads it with `launch/local/child-notices.ts`. */
export function printNotice(given: Notice): void {
  const notice = { ...given, sentence: plain(withCommandPrefix(given.sentence)) };
  process.stderr.write(`${reportsToParent(process.env) ? json({ notice }) : lineOf(notice)}\n`);
}

/** Prints a message for the user on stderr. */
export const tell = (sentence: string, code?: NoticeCode): void => printNotice({ sentence, code });

export const colorful = (environment: NodeJS.ProcessEnv): boolean =>
  !environment.NO_COLOR && (process.stdout.isTTY === true || Boolean(environment.FORCE_COLOR));

export { STOP_SIGNALS };

/** Signals within this interval count as one, since a parent such as npm may forward a process group's signal. */
const SAME_REQUEST_MS = 500;

const stopReason = (cause: string): DOMException => new DOMException(cause, 'AbortError');

/** An AbortSignal for Ctrl-C and termination signals. A second signal exits immediately. */
export function stopSignal(signals: readonly (typeof STOP_SIGNALS)[number][] = STOP_SIGNALS): AbortSignal {
  const controller = new AbortController();
  let sinceMs = 0;
  const stop = (name: string): void => {
    if (!controller.signal.aborted) {
      sinceMs = performance.now();
      controller.abort(stopReason(`the process received ${name}`));
    } else if (performance.now() - sinceMs > SAME_REQUEST_MS) process.exit(130);
  };
  for (const signal of signals) process.on(signal, () => stop(signal));
  return controller.signal;
}

export async function untilAborted(signal: AbortSignal): Promise<void> {
  if (!signal.aborted) await once(signal, 'abort');
}

/** {@link stopSignal}, which with `--exit-on-stdin-close` also aborts when stdin ends. */
export function stopSignalFor({ exitOnStdinClose }: { readonly exitOnStdinClose?: boolean }): AbortSignal {
  const parentGone = new AbortController();
  if (exitOnStdinClose === true) onParentGone(() => parentGone.abort(stopReason('the parent process closed stdin')));
  return AbortSignal.any([stopSignal(), parentGone.signal]);
}

/** Calls `callback` when stdin ends, which means that the parent process has closed it or exited. */
export function onParentGone(callback: () => void): void {
  process.stdin.on('end', callback).on('error', callback).resume();
}
