import { HelioError } from '../../util/errors.ts';
import type { RunSettings } from '../core/state.ts';
import type { Hello } from './peer.ts';

/**
 * Whether an island trains on files of its own (`join --data`). Such an island
 * withholds the capability `hand-over`. Browsers and Python islands never read such files.
 */
const hasLocalData = ({ capabilities, host, software }: Pick<Hello, 'capabilities' | 'host' | 'software'>): boolean =>
  host !== 'tab' &&
  software.startsWith('heliotrope ') &&
  capabilities.includes('content-split') &&
  !capabilities.includes('hand-over');

/** @throws HelioError HELIO-4003 if the island has data of its own, and the run trains only on the host's */
export function requireRunData({ open }: RunSettings, hello: Pick<Hello, 'capabilities' | 'host' | 'software'>): void {
  if (open?.refusesLocalData !== true || !hasLocalData(hello)) return;
  throw new HelioError(
    'HELIO-4003',
    'This public run trains only on its own data, but the island has joined with --data.',
    "Join without --data. The run's owner can allow local data with publish.page.allowLocalData.",
  );
}
