import { rateLimitKey } from '../../exchange/net/address.ts';
import { HelioError } from '../../util/errors.ts';
import { integer } from '../../util/format.ts';
import { freeNames } from '../core/membership/membership.ts';
import { islandOf } from '../core/membership/roster.ts';
import type { RunState } from '../core/state.ts';

/** About 3,500 names of a new run. A school or a relay has many honest islands behind one address. */
const MAX_SHARE_OF_FREE = 1 / 8;

/**
 * Keeps one machine that returns under ever new names from filling a run. The limit of its invitation (`membership.ts`)
 * would also shut out everyone else who has that link. Counts begin anew in each session.
 */
export class NewNames {
  readonly #byAddress = new Map<string, Set<string>>();

  /** Records a name under which an island joins for the first time. */
  add(address: string, name: string): void {
    const key = rateLimitKey(address);
    this.#byAddress.set(key, (this.#byAddress.get(key) ?? new Set<string>()).add(name));
  }

  /** @throws HelioError HELIO-4003 if too many islands from this address have left */
  requireRoom(address: string, state: Pick<RunState, 'islands'>): void {
    const names = this.#byAddress.get(rateLimitKey(address)) ?? new Set<string>();
    const limit = Math.max(1, MAX_SHARE_OF_FREE * freeNames(state));
    if (names.size < limit) return;
    const left = [...names].filter((name) => (islandOf(state.islands, name)?.status ?? 'gone') === 'gone').length;
    if (left < limit) return;
    throw new HelioError(
      'HELIO-4003',
      `${integer(left)} islands from this address have joined the run and left again, so it gets no further names.`,
      'Rejoin with the --name and --state of an earlier island. Check what keeps restarting under new names.',
    );
  }
}
