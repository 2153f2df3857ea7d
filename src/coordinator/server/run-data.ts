import { HelioError } from '../../util/errors.ts';
import type { RunSettings } from '../core/state.ts';
import type { Hello } from './peer.ts';

/**
 * An island with data of its own withholds the capability `ranges`.
 * @throws HelioError HELIO-4003 if the island has data of its own, and the run trains only on the host's
 */
export function requireRunData({ open }: RunSettings, { capabilities }: Pick<Hello, 'capabilities'>): void {
  if (open?.refusesLocalData !== true || capabilities.includes('ranges')) return;
  throw new HelioError(
    'HELIO-4003',
    'This public run trains only on its own data, but the island has joined with --data.',
    "Join without --data. The run's owner can allow local data with publish.page.allowLocalData.",
  );
}
