/**
 * Runs the service's island on macOS and Windows, and does what systemd does on Linux. launchd cannot restart by exit
 * status, and Task Scheduler can neither do that, set environment variables, nor stop a program gracefully.
 *
 * The supervisor follows its command file: it restarts the island when the file is replaced, and exits when the file is
 * deleted. Neither needs elevation. One supervisor starts at boot and one at login. The first to take the lock runs the
 * island, and the other takes over when it exits.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { appendFileSync, closeSync, existsSync, openSync, rmSync, statSync } from 'node:fs';
import { homedir } from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { z } from 'zod';
import { isLocked, lockFile } from '../../../util/file-lock.ts';
import { bytesOf } from '../../../util/files.ts';
import { readRecord, unlessDamaged } from '../../../util/json-file.ts';
import { renamePath } from '../../../util/platform/files.ts';
import { FINAL_STATUSES, RESTART_S, SUPERVISOR_FILES } from './definition.ts';

const commandSchema = z.object({
  command: z.tuple([z.string()], z.string()),
  environment: z.record(z.string(), z.string()),
  stopTimeoutS: z.number().min(0),
});
type IslandCommand = z.output<typeof commandSchema>;

export interface SupervisorOptions {
  readonly signal: AbortSignal;
  /** Called at each poll while the other supervisor runs the island. */
  readonly onStandby?: () => Promise<void>;
  readonly pollMs?: number;
  readonly restartMs?: number;
}

const POLL_MS = 1_000;
/** A larger log is rotated when the island starts. */
const LOG_BYTES = 4 * 2 ** 20;

/** Resolves when the command file is deleted or `signal` aborts, and the island has exited. */
export async function supervise(folder: string, options: SupervisorOptions): Promise<void> {
  const { signal, pollMs = POLL_MS, restartMs = 1_000 * RESTART_S } = options;
  const file = path.join(folder, SUPERVISOR_FILES.command);
  const log = path.join(folder, SUPERVISOR_FILES.log);
  const version = (): number | undefined =>
    signal.aborted ? undefined : statSync(file, { throwIfNoEntry: false })?.mtimeMs;
  let unlock: (() => void) | undefined;
  while (version() !== undefined) {
    unlock = tryLock(folder);
    if (unlock !== undefined) break;
    await options.onStandby?.();
    await sleep(pollMs);
  }
  try {
    for (let started = version(); started !== undefined; started = version()) {
      const waitUntil = async (isDone: () => boolean): Promise<void> => {
        while (version() === started && !isDone()) await sleep(pollMs);
      };
      const command = readCommand(file);
      if (command === undefined) {
        note(log, `${file} is damaged. Run \`heliotrope provide LINK --install\` again`);
        await waitUntil(() => false);
        continue;
      }
      const island = new IslandProcess(command, log);
      await waitUntil(() => island.status !== undefined);
      const status = await island.stop();
      const isFinal = status === 0 || FINAL_STATUSES.includes(status);
      const willRestart = !isFinal && version() === started;
      note(
        log,
        `the island exited with status ${status}${willRestart ? `; restarting in ${restartMs / 1_000} s` : ''}`,
      );
      const restartAtMs = performance.now() + restartMs;
      await waitUntil(() => !isFinal && performance.now() >= restartAtMs);
    }
  } finally {
    unlock?.();
  }
}

/** @returns undefined if the file is damaged, or was just deleted */
export const readCommand = (file: string) => unlessDamaged(() => readRecord(file, commandSchema));

/** Asks the supervisors of a site to exit, and blocks until the island has stopped or its timeout has passed. */
export function stopSupervisors(folder: string): void {
  const file = path.join(folder, SUPERVISOR_FILES.command);
  if (!existsSync(file)) return;
  const timeoutS = readCommand(file)?.stopTimeoutS ?? 0;
  rmSync(file);
  const deadlineMs = performance.now() + 1_000 * timeoutS + 5 * POLL_MS;
  // No sleep is needed in this loop, because each attempt waits up to a second for the lock.
  while (performance.now() < deadlineMs) {
    const unlock = tryLock(folder);
    unlock?.();
    if (unlock !== undefined) return;
  }
}

function tryLock(folder: string): (() => void) | undefined {
  try {
    return lockFile(path.join(folder, SUPERVISOR_FILES.lock));
  } catch (error) {
    if (isLocked(error)) return undefined;
    throw error;
  }
}

function note(log: string, sentence: string): void {
  try {
    appendFileSync(log, `${new Date().toISOString()} service: ${sentence}\n`);
  } catch {
    // A full disk must not end the service.
  }
}

/** The island stops when its stdin ends, so it also stops gracefully if the supervisor is killed. */
class IslandProcess {
  /** The exit status; undefined while it runs. */
  status: number | undefined;
  readonly #child: ChildProcess;
  readonly #exited: Promise<number>;
  readonly #stopTimeoutMs: number;

  constructor({ command: [program, ...args], environment, stopTimeoutS }: IslandCommand, log: string) {
    try {
      if (bytesOf(log) > LOG_BYTES) renamePath(log, `${log}.1`);
    } catch {
      // A viewer has the log open. It is rotated at the next start.
    }
    const output = openSync(log, 'a', 0o600);
    this.#stopTimeoutMs = Math.min(1_000 * stopTimeoutS, 2 ** 31 - 1);
    this.#child = spawn(program, args, {
      cwd: homedir(),
      env: { ...process.env, ...environment },
      stdio: ['pipe', 'ignore', output],
      detached: true,
      windowsHide: true,
    });
    closeSync(output);
    this.#child.stdin?.on('error', () => {});
    this.#exited = new Promise<number>((resolve) => {
      this.#child.on('exit', (status) => resolve(status ?? 1));
      this.#child.on('error', (error) => {
        note(log, `${program} could not be started: ${error.message}`);
        resolve(1);
      });
    }).then((status) => {
      this.status = status;
      return status;
    });
  }

  /** @returns the exit status */
  async stop(): Promise<number> {
    this.#child.stdin?.end();
    const timer = setTimeout(() => this.#child.kill('SIGKILL'), this.#stopTimeoutMs);
    return this.#exited.finally(() => clearTimeout(timer));
  }
}
