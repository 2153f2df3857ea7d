/** Which failures end an unattended provider, and when it tries again after the others. */
import type { ErrorCode } from '../../../util/errors.ts';

/** Faults of the options, the site file, this machine's permissions or its version, and a ban. */
export const OWNER_FAULTS: ReadonlySet<string> = new Set<ErrorCode>([
  'HELIO-1006',
  'HELIO-1008',
  'HELIO-1010',
  'HELIO-1011',
  'HELIO-3003',
  'HELIO-4005',
  'HELIO-4006',
  'HELIO-6103',
  'HELIO-6104',
  'HELIO-6203',
  'HELIO-6204',
]);
/** A refusal rarely passes within seconds, and each start loads the engine. */
export const RETRY_MINUTES = 15;
