import { cpus } from 'node:os';
import { runNvidiaSmi } from '../../../util/nvidia-smi.ts';
import { runProgram } from '../../../util/run-program.ts';

/** Operating system access for the built-in meter. Tests substitute their own. */
export interface System {
  /** The directory that contains `sys/class/…`, normally `/`. */
  readonly root: string;
  readonly platform: NodeJS.Platform;
  /**
   * A command's stdout; undefined if it is missing, fails or times out. `nvidia-smi` goes through {@link runNvidiaSmi},
   * which keeps the output of a failure.
   */
  run(command: string, args: readonly string[]): Promise<string | undefined>;
  /** CPU model, thread count, and cumulative busy and total time of all threads, ms. */
  processor(): { readonly model: string; readonly threads: number; readonly busyMs: number; readonly totalMs: number };
  /** Monotonic clock, ms. */
  monotonicMs(): number;
  clock(): number;
}

const TIMEOUT_MS = 5_000;

export const thisSystem: System = {
  root: '/',
  platform: process.platform,
  async run(command, args) {
    if (command === 'nvidia-smi') return runNvidiaSmi(args);
    const result = await runProgram(command, args, { timeoutMs: TIMEOUT_MS });
    return result?.ok ? result.output : undefined;
  },
  processor() {
    const all = cpus();
    let busyMs = 0;
    let totalMs = 0;
    for (const { times } of all) {
      const busy = times.user + times.nice + times.sys + times.irq;
      busyMs += busy;
      totalMs += busy + times.idle;
    }
    return { model: all[0]?.model ?? '', threads: all.length, busyMs, totalMs };
  },
  monotonicMs: () => performance.now(),
  clock: Date.now,
};
