/** Connects a `Sleeper` to this machine. */
import { execFile } from 'node:child_process';
import { rmSync } from 'node:fs';
import { userInfo } from 'node:os';
import path from 'node:path';
import { z } from 'zod';
import { orUndefined } from '../../../util/attempt.ts';
import { writeFileAtomic } from '../../../util/files.ts';
import { duration } from '../../../util/format.ts';
import { readRebuildable } from '../../../util/json-file.ts';
import { inhibitorCommands, keepAwakeWhile } from '../../../util/platform/sleep-inhibitor.ts';
import { clockTime } from '../../policy/local-time.ts';
import type { Site } from '../../site/site-schema.ts';
import { IdleWatch, noteWakeUp, systemSources } from '../inputs/idle.ts';
import { logSleep } from '../overview/sleep-log.ts';
import { linuxPowerControl } from './linux.ts';
import { macosPowerControl } from './macos.ts';
import type { PowerControl, Run } from './power-control.ts';
import { Sleeper, type SleeperOptions, TICK_MS } from './sleeper.ts';
import { windowsPowerControl } from './windows.ts';

const COMMAND_TIMEOUT_MS = 60_000;

export interface SleepOptions {
  /** The current settings. */
  readonly site: () => Site;
  readonly folder: string;
  readonly wakeAtMs: (nowMs: number) => number | undefined;
  readonly isDismissed?: SleeperOptions['isDismissed'];
  readonly say: (sentence: string) => void;
}

const problemFile = (folder: string): string => path.join(folder, 'sleep-problem.json');

/** Why the running provider cannot suspend the machine. */
export function readSleepProblem(folder: string): string | undefined {
  return readRebuildable(problemFile(folder), z.string());
}

/**
 * Suspends the machine while it waits, if `machine.sleep` allows that. With HELIOTROPE_SLEEP=never, it does nothing: a
 * leased island leaves the decision to its provider, and no test may suspend the machine that runs it.
 * @returns a function to stop, or undefined if nothing was started
 */
export function watchSleep(options: SleepOptions): (() => Promise<void>) | undefined {
  const { site, folder, wakeAtMs, isDismissed, say } = options;
  if (process.env.HELIOTROPE_SLEEP === 'never') return undefined;
  const saveProblem = (problem: string | undefined): void =>
    orUndefined(() =>
      problem === undefined
        ? rmSync(problemFile(folder), { force: true })
        : writeFileAtomic(problemFile(folder), JSON.stringify(problem)),
    );
  saveProblem(undefined);
  // On Linux, a `sleep` lock would also keep the owner from suspending.
  const locks = inhibitorCommands().filter((command) => !command.includes('--what=sleep'));
  const sleeper = new Sleeper({
    control: thisPowerControl(),
    nowMs: Date.now,
    hasConsent: () => site().machine.sleep !== 'never',
    wakeAtMs,
    isDismissed,
    watchIdle: () => new IdleWatch(systemSources(folder)),
    keepAwake: () =>
      keepAwakeWhile(
        () => true,
        () => {},
        locks,
      ),
    onSuspend: (atMs) => say(`suspending until ${clockTime(atMs, site().location.timeZone)}`),
    onSlept(startMs, endMs) {
      say(`awake after ${duration((endMs - startMs) / 1000)}`);
      noteWakeUp(folder, endMs);
      logSleep(folder, site(), startMs, endMs);
    },
    onProblem(problem) {
      if (problem !== undefined) say(`the machine stays awake. ${problem}`);
      saveProblem(problem);
    },
  });
  const timer = setInterval(() => void sleeper.tick(), TICK_MS).unref();
  return () => {
    clearInterval(timer);
    return sleeper.close();
  };
}

function thisPowerControl(): PowerControl {
  if (process.platform === 'win32') return windowsPowerControl(run);
  const account = { user: orUndefined(() => userInfo().username) ?? 'USER', isRoot: process.getuid?.() === 0 };
  return (process.platform === 'darwin' ? macosPowerControl : linuxPowerControl)(run, account);
}

const run: Run = ([program, ...args], signal) =>
  new Promise((resolve) => {
    const options = {
      env: { ...process.env, LC_ALL: 'C' },
      windowsHide: true,
      ...(signal === undefined ? { timeout: COMMAND_TIMEOUT_MS } : { signal }),
    };
    execFile(program!, args, options, (error, stdout, stderr) =>
      resolve({
        isOk: error === null,
        output: stdout + stderr || (error === null ? '' : `${program}: ${error.code ?? 'timeout'}`),
      }),
    );
  });
