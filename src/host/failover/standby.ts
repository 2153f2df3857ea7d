import { setTimeout as wait } from 'node:timers/promises';
import { HelioError } from '../../util/errors.ts';
import type { Cluster } from './cluster.ts';
import { BEAT_MS } from './failure-detector.ts';
import { runNamed } from './tables.ts';

/** What came of waiting: nobody has begun the run yet; its host is gone, and its folder is here; it is over. */
export type StoodBy = 'new' | 'taken' | 'over' | 'stopped';

/**
 * Waits until one run is this host's, wherever its host is. A database that is away is waited for as well: it may be away for the run's host, too.
 *
 * @param onWait told once who has it
 */
export async function standByRun(
  cluster: Cluster,
  name: string,
  signal: AbortSignal,
  onWait: (host: string) => void,
): Promise<StoodBy> {
  let gone: ReadonlySet<string> = new Set();
  let hasWaited = false;
  cluster.hear((look) => {
    gone = new Set(['', ...look.gone]);
  });
  const look = async (): Promise<StoodBy | undefined> => {
    const run = await runNamed(cluster.ask, name);
    if (run?.hosting.stage === 'over') return 'over';
    if (run === undefined) {
      // Of several that begin at once one does, and the others wait.
      if (await cluster.tryAdd(name)) return 'new';
      // Its own is what it took, and never heard that it did.
    } else if (gone.has(run.host) || run.host === cluster.host) {
      if (run.hosting.stage === 'preparing') await cluster.drop(run);
      else if ((await cluster.take(run)) !== undefined) return 'taken';
    } else if (!hasWaited) {
      const host = cluster.peers.find((peer) => peer.host === run.host);
      if (host !== undefined) onWait(host.name);
      hasWaited = host !== undefined;
    }
    return undefined;
  };
  let isAway = false;
  while (!signal.aborted) {
    try {
      const came = await look();
      if (came !== undefined) return came;
      isAway = false;
    } catch (error) {
      if (!(error instanceof HelioError && error.code === 'HELIO-3006')) throw error;
      if (!isAway) cluster.options.say(`${error.what} This host waits for it.`);
      isAway = true;
    }
    await wait(BEAT_MS, undefined, { signal }).catch(() => {});
  }
  return 'stopped';
}
