/** A federation masks its updates wherever secure aggregation can work. */

import { refusalsOf } from '../../exchange/combinations/lookup.ts';
import type { Job, RunFile } from '../../exchange/protocol/run-file/run-file.ts';
import { isResolved } from '../../exchange/protocol/run-file/run-file.ts';
import { MAX_COMPLETE_SITES } from '../../exchange/protocol/secure-sum.ts';
import { because, type Choices } from './defaults/choice.ts';
import { samplingLimits, secureRules } from './site-limits.ts';

/** Up to this many sites, the default committee is all of them. */
const COMMITTEE = 10;

/** A user's own loop is left out: the host knows neither the weight of its sites nor the range of their updates. */
export const mayMask = (file: RunFile): boolean =>
  file.data?.private === true && file.model.architecture !== 'external' && !isResolved(file);

export const worksMasked = (job: Job): boolean =>
  refusalsOf(job).length === 0 && ![...secureRules(job), ...samplingLimits(job)].some(({ broken }) => broken);

export function committeeDefaults(file: RunFile): Choices {
  const { islands, outer } = file;
  const isNeeded = outer.secureAggregation !== undefined && islands > COMMITTEE && islands <= MAX_COMPLETE_SITES;
  const reason = 'a host could choose a smaller committee that colludes with it';
  return [isNeeded && !isResolved(file) && because(reason, 'outer.secureAggregation', { committee: 'all' })];
}
