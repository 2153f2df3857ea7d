import { countFragments } from '../outer/shared-momentum.ts';
import { readJob } from '../protocol/job.ts';
import { faultOf } from '../protocol/manifest.ts';
import type { CoordinatorMessage } from '../protocol/messages.ts';
import { HelioError } from '../util/errors.ts';
import type { Welcome } from './state.ts';

/**
 * Parses and validates a welcome message.
 * @returns the parsed message, and the run-file keys that this version does not know
 * @throws HelioError HELIO-4004 if the manifest is invalid, HELIO-4006 if the run needs another version
 */
export function readWelcome(message: CoordinatorMessage & { readonly kind: 'welcome' }): {
  readonly welcome: Welcome;
  readonly unknown: readonly string[];
} {
  const { job, unknown } = readJob(message.job);
  const fault = faultOf(message.manifest, countFragments(job.outer));
  if (fault !== undefined)
    throw new HelioError('HELIO-4004', `The run's manifest is invalid: ${fault}.`, 'Report it to the host of the run.');
  return { welcome: { ...message, job }, unknown };
}
