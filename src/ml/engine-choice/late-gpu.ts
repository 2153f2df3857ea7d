import { setTimeout as wait } from 'node:timers/promises';
import { HelioError } from '../../util/errors.ts';
import type { Gpu } from '../accelerator/gpus/gpu.ts';
import type { Selection } from './selection.ts';

export interface LateGpuSearch {
  readonly gpus: () => Promise<readonly Gpu[]>;
  /** Chooses an engine again. It must not ask for a download. */
  readonly select: () => Promise<Selection>;
  /** Whether a self-test may use the GPU now. */
  readonly mayTest: () => boolean;
  readonly signal: AbortSignal;
}

const FIRST_WAIT_MS = 30_000;
const MAX_WAIT_MS = 1_800_000;

/**
 * Keeps looking for a working GPU on a machine that trains on its CPU. A service may start before the graphics driver,
 * and a self-test fails while a game fills the GPU.
 *
 * @returns the selection of a GPU, or undefined when the signal aborts
 */
export async function awaitGpu(
  { gpus, select, mayTest, signal }: LateGpuSearch,
  sleep = (ms: number): Promise<void> => wait(ms, undefined, { signal, ref: false }),
): Promise<Selection | undefined> {
  for (let waitMs = FIRST_WAIT_MS; ; waitMs = Math.min(MAX_WAIT_MS, 2 * waitMs)) {
    try {
      await sleep(waitMs);
      if (!mayTest() || !(await gpus()).some(({ problem }) => problem === undefined)) continue;
      const selection = await select();
      if (selection.gpus !== undefined) return selection;
    } catch (error) {
      if (signal.aborted) return undefined;
      if (!(error instanceof HelioError)) throw error;
    }
  }
}
