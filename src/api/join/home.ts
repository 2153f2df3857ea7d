/** The home whose energy policy an island follows: a real site, or a simulated one. */

import { once } from 'node:events';
import type { OpenSite } from '../../energy/provider/control-loop.ts';
import type { IslandLocation } from '../../exchange/protocol/location.ts';
import type { Say } from '../../util/notices.ts';
import { siteFolder } from '../../util/state-folder.ts';
import { readClock } from '../simulate/homes/site-clock.ts';
import type { JoinOptions } from './options.ts';

type HomeOptions = Pick<JoinOptions, 'site' | 'simulatedHome' | 'siteClock' | 'state'>;

export interface IslandHome
  extends Pick<OpenSite, 'governor' | 'close'>,
    Partial<Pick<OpenSite, 'books' | 'onBytes' | 'onSession' | 'onReceipt' | 'linkCaps' | 'trainsOn'>> {
  readonly place?: IslandLocation | undefined;
}

/** @returns undefined for an island without a home, or if `signal` aborts first */
export async function openHome(
  options: HomeOptions,
  environment: NodeJS.ProcessEnv,
  notify: Say,
  signal: AbortSignal,
): Promise<IslandHome | undefined> {
  const opening = open(options, environment, notify);
  await Promise.race([opening, signal.aborted || once(signal, 'abort')]);
  if (!signal.aborted) return opening;
  // Do not wait for unresponsive meters. If they open later, close them.
  opening.then((late) => late?.close()).catch(() => {});
  return undefined;
}

async function open(
  { site, simulatedHome, siteClock, state }: HomeOptions,
  environment: NodeJS.ProcessEnv,
  notify: Say,
): Promise<IslandHome | undefined> {
  // Both kinds are loaded on demand, because most islands have no home.
  if (simulatedHome !== undefined) {
    const { openSimulatedHome } = await import('../launch/simulated/simulated-home.ts');
    return openSimulatedHome(simulatedHome, readClock(siteClock ?? ''), state ?? siteFolder(environment));
  }
  if (site === undefined) return undefined;
  const { openHomeOf } = await import('../../energy/provider/home.ts');
  return openHomeOf(site, environment, notify);
}
