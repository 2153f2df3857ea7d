/** Supervises one `join` process per local island. */

import type { ChildProcess } from 'node:child_process';
import { availableParallelism } from 'node:os';
import path from 'node:path';
import type { ServeLine } from '../../../coordinator/report/records.ts';
import { secretFile } from '../../../coordinator/run-folder/run-secrets.ts';
import { pythonEnvironment } from '../../../ml/accelerator/install/environment.ts';
import { HelioError } from '../../../util/errors.ts';
import { makeFolder } from '../../../util/files.ts';
import { LogFile } from '../../../util/log-file.ts';
import { isWarning, lineOf } from '../../../util/notices.ts';
import { runArgument } from '../../../util/run-argument.ts';
import { NOTICES_AS_JSON, readNotices } from './child-notices.ts';
import { AWAIT_ARGUMENTS, sendArguments } from './early-start.ts';
import { printedErrors } from './printed-errors.ts';
import { selfCommand, spawnDetached, spawnSelf } from './spawn.ts';

export interface IslandOptions {
  /** The embedded engine's device, unless `engineArguments` is given. Default: `cpu`. */
  readonly device?: string;
  /** `join` arguments that name the engine and device. The islands take the lists in turn. */
  readonly engineArguments?: readonly (readonly string[])[] | undefined;
  /** Name and extra `join` arguments of each island. Default: island-1, island-2 and so on. */
  readonly homes?: readonly { readonly name: string; readonly joinArguments: readonly string[] }[];
  /** The last `islands` islands train with PyTorch, using this interpreter. */
  readonly torch?: { readonly islands: number; readonly python: string };
  /** Threads per island. Default: an equal share of the CPU cores. */
  readonly threads?: number;
  /** Further environment variables of the coordinator and the full islands. */
  readonly variables?: NodeJS.ProcessEnv;
  readonly onNotice: (sentence: string) => void;
}

export interface ExpectedIslands {
  readonly islands: number;
  readonly runs: string;
}

/** The errors that a restart may fix: unexpected, engine, connection and timeout errors. */
const TRANSIENT_CODES = ['HELIO-0000', 'HELIO-2001', 'HELIO-4002', 'HELIO-4004', 'HELIO-5001'];
export const MAX_RESTARTS = 20;
/** Maximum size of an island's log file. Rotation keeps at most three files. */
const ISLAND_LOG_BYTES = 4 * 2 ** 20;
/** An island that exits with the same error this many times in a row is not restarted. */
const MAX_SAME_ERRORS = 3;
const RESTART_MS = 500;
/** More islands would delay the coordinator, whose errors the user should see at once. */
const MAX_EARLY_ISLANDS = 8;
/** How long islands may take to exit after the run ends, before they are killed. */
const SHUTDOWN_MS = 10_000;

/** The remedy is to resume: repeating the original command would start a new run. */
export const diskFull = (what: string, folder: string): HelioError =>
  new HelioError('HELIO-3002', what, `Free some space, then \`heliotrope train --resume ${runArgument(folder)}\`.`);

/** One role for all islands would leave the other unfilled. */
const NO_ROLE = { HELIOTROPE_ROLE: undefined } as const;

/** The properties of a run that its islands need in order to join. */
type JoinedRun = Pick<ServeLine & { readonly kind: 'serving' }, 'islands' | 'folder' | 'invitation'>;

/** Starts the islands, and restarts them when they crash. */
export class IslandSupervisor {
  readonly #engineArguments: readonly (readonly string[])[];
  readonly #threads: number | undefined;
  readonly #homes: IslandOptions['homes'];
  readonly #torch: IslandOptions['torch'];
  readonly #notice: (sentence: string) => void;
  readonly #variables: IslandOptions['variables'];
  readonly #running = new Map<string, ChildProcess>();
  /** By name: the processes that still wait for a run to join. */
  readonly #early = new Map<string, ChildProcess>();
  readonly #fatalError = Promise.withResolvers<HelioError>();
  #restarts = 0;
  readonly #lastErrors = new Map<string, { readonly words: string; readonly times: number }>();
  #restarting = true;

  constructor({
    device = 'cpu',
    engineArguments = [['--device', device]],
    threads,
    homes,
    torch,
    variables,
    onNotice,
  }: IslandOptions) {
    this.#engineArguments = engineArguments;
    this.#threads = threads;
    this.#homes = homes;
    this.#torch = torch;
    this.#variables = variables;
    this.#notice = onNotice;
  }

  /** Resolves when an island exits with an error that a restart cannot fix. */
  get hopeless(): Promise<HelioError> {
    return this.#fatalError.promise;
  }

  /** Starts the processes of the islands, which {@link start} later gives their run. */
  startEarly({ islands, runs }: ExpectedIslands): void {
    for (const { name, joinArguments } of this.#listOf(islands).slice(0, MAX_EARLY_ISLANDS)) {
      if (joinArguments === undefined) continue;
      // Only these arguments show in a list of processes.
      const command = selfCommand(['join', '--name', name, '--runs', runs, AWAIT_ARGUMENTS]);
      const child = spawnDetached(command, 'pipe', { ...this.#variables, ...NO_ROLE, ...NOTICES_AS_JSON }, ['ipc']);
      // An island whose process has failed is started again with the others, and reports its error then.
      child.on('error', () => {});
      if (child.pid !== undefined) this.#early.set(name, child);
    }
  }

  start(serving: JoinedRun, engineArguments = this.#engineArguments): void {
    const threads = this.#threads ?? Math.max(1, Math.floor(availableParallelism() / serving.islands));
    for (const [i, { name, joinArguments }] of this.#listOf(serving.islands).entries()) {
      const engine = engineArguments[i % engineArguments.length]!;
      this.#launch(name, serving, threads, joinArguments && [...engine, ...joinArguments]);
    }
    this.#endEarly();
  }

  /** Each island's name and extra `join` arguments, which a Python island lacks. */
  #listOf(islands: number): readonly { name: string; joinArguments: readonly string[] | undefined }[] {
    const inNode = Math.max(0, islands - (this.#torch?.islands ?? 0));
    return (
      this.#homes ??
      Array.from({ length: islands }, (_, i) =>
        i < inNode
          ? { name: `island-${i + 1}`, joinArguments: [] }
          : { name: `torch-${i + 1 - inNode}`, joinArguments: undefined },
      )
    );
  }

  /** Ends the processes that were given no run. They have written nothing. */
  #endEarly(): void {
    for (const child of this.#early.values()) child.kill('SIGKILL');
    this.#early.clear();
  }

  /** Starts `join`, or continues the process that waits under this name. */
  #join(name: string, args: readonly string[], environment: NodeJS.ProcessEnv): ChildProcess {
    const early = this.#early.get(name);
    if (early?.connected !== true || early.exitCode !== null || early.signalCode !== null)
      return spawnSelf(['join', '--name', name, ...args], 'pipe', {
        ...this.#variables,
        ...environment,
        ...NO_ROLE,
        ...NOTICES_AS_JSON,
      });
    this.#early.delete(name);
    sendArguments(early, { args, environment });
    return early;
  }

  noMoreRestarts(): void {
    this.#restarting = false;
  }

  async shutDown(): Promise<void> {
    this.#restarting = false;
    this.#endEarly();
    const timer = setTimeout(() => {
      for (const child of this.#running.values()) child.kill('SIGKILL');
    }, SHUTDOWN_MS);
    for (const child of this.#running.values()) child.stdin?.end();
    await Promise.all(
      [...this.#running.values()].map((child) => new Promise((resolve) => child.once('exit', resolve))),
    );
    clearTimeout(timer);
  }

  /** @param extraArguments extra arguments of `join`, or undefined for a Python island */
  #launch(name: string, serving: JoinedRun, threads: number, extraArguments: readonly string[] | undefined): void {
    const { invitation, folder } = serving;
    const state = path.join(folder, 'islands', name);
    makeFolder(state);
    const commonArguments = ['--threads', String(threads), '--state', state, '--exit-on-stdin-close', '--quiet'];
    const secret = {
      HELIOTROPE_INVITATION: invitation,
      HELIOTROPE_KEY_FILE: secretFile(folder, `islands/${name}/island.key`),
    };
    const child =
      extraArguments === undefined
        ? spawnDetached([this.#torch!.python, '-m', 'heliotrope', 'join', '--name', name, ...commonArguments], 'pipe', {
            ...pythonEnvironment(process.env),
            ...secret,
            ...NO_ROLE,
          })
        : this.#join(
            name,
            [
              ...commonArguments,
              '--no-fetch',
              '--trace',
              path.join(state, 'trace.json'),
              // The run file is local and trusted, so islands read its data files directly.
              '--run-folder',
              folder,
              ...extraArguments,
            ],
            secret,
          );
    this.#running.set(name, child);
    const log = new LogFile(state, 'island.log', ISLAND_LOG_BYTES, (sentence) => this.#notice(sentence));
    // The user of a run on one machine has never met its island's name.
    const isAlone = serving.islands === 1 && this.#homes === undefined;
    const subject = isAlone ? 'the training process' : name;
    let stderrTail = '';
    readNotices(child, (notice) => {
      const line = lineOf(notice);
      stderrTail = `${stderrTail}${line}\n`.slice(-4_000);
      log.append(line);
      if (isWarning(notice.code)) this.#notice(isAlone ? notice.sentence : line);
    });
    child.stdout!.resume();
    child.once('exit', (code, signal) => {
      this.#running.delete(name);
      if (!this.#restarting || code === 0) return;
      const how = signal === null ? `exit status ${code}` : `signal ${signal}`;
      const giveUp = (why: string): void => this.#giveUp(`${name} cannot run (${why}): ${stderrTail.trim()}`, folder);
      const restart = (): void =>
        void setTimeout(() => this.#restarting && this.#launch(name, serving, threads, extraArguments), RESTART_MS);
      const errors = printedErrors(stderrTail);
      const full = errors.find(({ code }) => code === 'HELIO-3002')?.what;
      if (full !== undefined) return this.#fatalError.resolve(diskFull(`${name} cannot run: ${full}`, folder));
      if (errors.some(({ code }) => code === 'HELIO-2002')) {
        this.#notice(isAlone ? 'training diverged' : `${name} stopped because its training diverged`);
        // A Python island does not rejoin by itself, and the run may roll back.
        if (extraArguments === undefined && ++this.#restarts <= MAX_RESTARTS) return restart();
        // The coordinator ends a run whose islands have all diverged, and saves its best model.
        if (this.#running.size === 0) setTimeout(() => this.#restarting && giveUp(how), SHUTDOWN_MS).unref();
        return;
      }
      if (errors.some(({ code }) => !TRANSIENT_CODES.includes(code))) return giveUp(how);
      if (this.#repeated(name, stderrTail.trim()) >= MAX_SAME_ERRORS) return giveUp(`${how}, ${MAX_SAME_ERRORS} times`);
      if (++this.#restarts > MAX_RESTARTS) return giveUp(`${how}, after ${MAX_RESTARTS} restarts`);
      this.#notice(`${subject} crashed (${how}); restarting it while the run continues`);
      restart();
    });
  }

  /** Counts an island's consecutive exits with the same error. Returns 0 if it printed none, as when it was killed. */
  #repeated(name: string, words: string): number {
    const before = this.#lastErrors.get(name);
    const times = printedErrors(words).length === 0 ? 0 : before?.words === words ? before.times + 1 : 1;
    this.#lastErrors.set(name, { words, times });
    return times;
  }

  #giveUp(what: string, folder: string): void {
    this.#fatalError.resolve(
      new HelioError('HELIO-5002', what, `Fix that, and resume: \`heliotrope train --resume ${runArgument(folder)}\`.`),
    );
  }
}
