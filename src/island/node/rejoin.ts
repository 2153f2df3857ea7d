import { setTimeout as sleep } from 'node:timers/promises';
import { backoffMs } from '../../util/backoff.ts';
import { HelioError } from '../../util/errors.ts';
import type { Ending } from '../runtime.ts';
import { type NodeIslandOptions, runIsland } from './run-island.ts';

/** Enough to outlast a run's rollbacks. If none of them leads to a merged update, the machine may be at fault. */
const MAX_REJOINS = 8;
const FIRST_DELAY_MS = 1_000;
const MAX_DELAY_MS = 60_000;

/**
 * Runs an island. If its loss is not finite in a run that rolls back after a spike, it starts again from the host's
 * weights, so that the run is not left without islands.
 *
 * @throws HelioError as {@link runIsland}; HELIO-2002 if the rejoins do not help, or if the run has ended meanwhile
 */
export async function runWithRejoins(
  options: NodeIslandOptions,
  run = runIsland,
  wait = (ms: number): Promise<void> => sleep(ms, undefined, { signal: options.signal }).catch(() => {}),
): Promise<Ending> {
  let rollsBack = false;
  let rejoins = 0;
  /** Why the island left, until it is back in the run. */
  let divergence: HelioError | undefined;
  const observed: NodeIslandOptions = {
    ...options,
    onWelcome(welcome) {
      rollsBack = welcome.rollsBack === true;
      divergence = undefined;
      options.onWelcome?.(welcome);
    },
    onReceipt(receipt) {
      rejoins = 0;
      options.onReceipt?.(receipt);
    },
  };
  for (;;) {
    try {
      return await run(observed);
    } catch (error) {
      if (!(error instanceof HelioError)) throw error;
      if (error.code === 'HELIO-4002' || error.code === 'HELIO-4003') throw divergence ?? error;
      if (error.code !== 'HELIO-2002' || !rollsBack || rejoins === MAX_REJOINS) throw error;
      divergence = error;
    }
    const delayMs = backoffMs(rejoins++, FIRST_DELAY_MS, MAX_DELAY_MS);
    options.log(`${divergence.what} Rejoining in ${delayMs / 1000} s, because the run may roll back.`);
    await wait(delayMs);
    if (options.signal.aborted) return 'interrupted';
  }
}
