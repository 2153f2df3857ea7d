import { countFragments } from '../../../exchange/outer/shared-momentum.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { runKindOf } from '../../../exchange/protocol/run-file/run-kind.ts';
import { HelioError } from '../../../util/errors.ts';

/**
 * Refuses settings under which a site would release more than its ledger records. An unmodified host refuses to start
 * such a run, but a site's budget must not depend on that.
 *
 * @throws HelioError HELIO-4012
 */
export function requireAccountable(job: Job): void {
  const fault = faultOf(job);
  if (fault === undefined) return;
  throw new HelioError(
    'HELIO-4012',
    `The run's ε would not hold, because ${fault}.`,
    'This site sends no update. Ask the host for an explanation.',
  );
}

function faultOf(job: Job): string | undefined {
  const { inner, outer } = job;
  if ((inner.differentialPrivacy ?? outer.differentialPrivacy) === undefined) return undefined;
  if (runKindOf(job).name === 'rl') return 'reinforcement learning sends completions without noise';
  if (outer.differentialPrivacy === undefined) return undefined;
  if (outer.secureAggregation === undefined) return 'it has outer.differentialPrivacy without outer.secureAggregation';
  if (countFragments(outer) > 1) return `it asks for ${countFragments(outer)} uploads per round, and ε counts one`;
  return undefined;
}
