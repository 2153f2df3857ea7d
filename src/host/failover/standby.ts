import { setTimeout as wait } from 'node:timers/promises';
import { HelioError } from '../../util/errors.ts';
import type { Cluster } from './cluster.ts';
import { HOST_HEARTBEAT_MS } from './failure-detector.ts';
import { runNamed } from './tables.ts';

/** Outcome of standby. `new`: no host had started the run. `taken`: its host is down and this host took over. */
export type StandbyOutcome = 'new' | 'taken' | 'over' | 'stopped';

/**
 * Waits as a standby until this host owns the run. Also waits out database outages, which may affect the owner too.
 * @param onWait called once with the name of the current owner
 */
export async function standByRun(
  cluster: Cluster,
  name: string,
  signal: AbortSignal,
  onWait: (host: string) => void,
): Promise<StandbyOutcome> {
  let gone: ReadonlySet<string> = new Set();
  let hasWaited = false;
  cluster.hear((look) => {
    gone = new Set(['', ...look.gone]);
  });
  const look = async (): Promise<StandbyOutcome | undefined> => {
    const run = await runNamed(cluster.ask, name);
    if (run?.hosting.stage === 'over') return 'over';
    if (run === undefined) {
      // If several hosts start at once, one wins and the others stand by.
      if (await cluster.tryAdd(name)) return 'new';
      // The owner can be this host if the reply to an earlier takeover was lost.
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
  let isDatabaseDown = false;
  while (!signal.aborted) {
    try {
      const outcome = await look();
      if (outcome !== undefined) return outcome;
      isDatabaseDown = false;
    } catch (error) {
      if (!(error instanceof HelioError && error.code === 'HELIO-3006')) throw error;
      if (!isDatabaseDown) cluster.options.say(`${error.what} This host waits for the database.`);
      isDatabaseDown = true;
    }
    await wait(HOST_HEARTBEAT_MS, undefined, { signal }).catch(() => {});
  }
  return 'stopped';
}
