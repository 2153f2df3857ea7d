import type { OuterSettings } from '../outer/settings.ts';
import { HelioError } from '../util/errors.ts';

/**
 * A relay uploads one average for all its islands. Robust averaging rules need the individual updates, and masks cancel
 * only in the full sum, so neither works with relays.
 *
 * @throws HelioError HELIO-4003 if the run cannot use relays
 */
export function requireMean({ averaging, secureAggregation }: OuterSettings): void {
  if (secureAggregation !== undefined)
    throw new HelioError(
      'HELIO-4003',
      'This run uses secure aggregation, which does not work through a relay: masks cancel only in the sum of all updates.',
      'Let the islands join the run directly, or host it without secure aggregation.',
    );
  if (averaging !== 'mean')
    throw new HelioError(
      'HELIO-4003',
      `This run uses the averaging rule ${averaging}, which needs each island's update, but a relay uploads only their average.`,
      'Let the islands join the run directly, or host it with `outer.averaging: mean`.',
    );
}
