/** What a site with its own data sends only with its owner's consent: updates and scores without masks or noise. */

import { holdsOutOwn } from '../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';
import type { DataAccess } from './data-access.ts';

const isGuarded = (job: Job, access: DataAccess): boolean =>
  access.kind === 'own' && access.allowsUnmasked !== true && job.data.private;

const addsNoise = ({ inner, outer }: Job): boolean =>
  (inner.differentialPrivacy ?? outer.differentialPrivacy) !== undefined;

/** @throws HelioError HELIO-4011 if the host would see the site's updates, and its owner has not agreed */
export function requireConsent(job: Job, access: DataAccess): void {
  if (!isGuarded(job, access) || job.outer.secureAggregation !== undefined || addsNoise(job)) return;
  throw new HelioError(
    'HELIO-4011',
    "The run does not mask updates, so its host could partly reconstruct this site's records. No update was sent.",
    'To agree, add --allow-unmasked. Or ask the host for secure aggregation, which needs three sites.',
  );
}

/** ε does not cover validation scores, not even in a sum. */
export function withheldScores(job: Job, access: DataAccess): 'all' | 'unmasked' | 'none' {
  if (!isGuarded(job, access) || !holdsOutOwn(job)) return 'none';
  return addsNoise(job) ? 'all' : job.outer.secureAggregation === undefined ? 'none' : 'unmasked';
}
