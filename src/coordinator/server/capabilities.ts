import { requirementsOf } from '../../protocol/run-file/requirements.ts';
import { HelioError } from '../../util/errors.ts';
import { bytes } from '../../util/format.ts';
import type { ServerOptions } from './options.ts';
import type { Hello } from './peer.ts';

/** The download limit of islands without the capability `preview`. */
const OLDER_MAX_BASE_BYTES = 2 ** 34;

/** @throws HelioError HELIO-4006 if the run uses a feature that the island would ignore or fail on */
export function requireCapabilities(
  { job, base }: Pick<ServerOptions, 'job' | 'base'>,
  { capabilities, host }: Pick<Hello, 'capabilities' | 'host'>,
): void {
  const missing = requirementsOf(job)
    .filter(({ capability }) => !capabilities.includes(capability))
    .map(({ feature }) => feature);
  if (base !== null && base.length > OLDER_MAX_BASE_BYTES && !capabilities.includes('preview'))
    missing.push(`a base model of ${bytes(base.length)}`);
  if (missing.length === 0) return;
  const island = host === 'tab' ? 'a browser tab' : "this island's version of Heliotrope";
  throw new HelioError(
    'HELIO-4006',
    `The run uses ${missing.join(' and ')}, which ${island} does not support. The island can still join other runs.`,
    'Join with `heliotrope join`, in the version that the host has.',
  );
}
