import type { OuterSettings } from '../outer/settings.ts';
import { HelioError } from '../util/errors.ts';

/**
 * A relay hands in one average for all its islands. Rules that look at each update have nothing to look at then, and masks come off only where all updates are added up.
 *
 * @throws HelioError HELIO-4003 where a run can have no relays
 */
export function requireMean({ averaging, secureAggregation }: OuterSettings): void {
  if (secureAggregation !== undefined)
    throw new HelioError(
      'HELIO-4003',
      'This run adds up updates under masks, which its islands agree on with one another: a relay could take none of them off.',
      'Let the islands join the run itself; or host it without secure aggregation.',
    );
  if (averaging !== 'mean')
    throw new HelioError(
      'HELIO-4003',
      `This run averages by the rule ${averaging}, which looks at each island's update: a relay hands in one for all of its own.`,
      'Let the islands join the run itself; or host it with `outer.averaging: mean`.',
    );
}
