import { requirementsOf } from '../../exchange/protocol/run-file/requirements.ts';
import { HelioError } from '../../util/errors.ts';
import type { ServerOptions } from './options.ts';
import type { Hello } from './peer.ts';

/** An island that lacks the run's split rule must not read the run's files itself, or it would train on validation rows. */
export const splitsOtherwise = (preparation: string, capabilities: readonly string[]): boolean =>
  !capabilities.includes('input-split') && preparation.includes('"split":"by-input"');

/** @throws HelioError HELIO-4006 if the run uses a feature that the island would ignore or fail on */
export function requireCapabilities(
  { job, preparation }: Pick<ServerOptions, 'job' | 'preparation'>,
  { capabilities, host }: Pick<Hello, 'capabilities' | 'host'>,
): void {
  const missing = requirementsOf(job)
    .filter(({ capability }) => !capabilities.includes(capability))
    .map(({ feature }) => feature);
  if (capabilities.includes('files') && splitsOtherwise(preparation, capabilities))
    missing.push('a split that keeps copies of rows on one side');
  if (missing.length === 0) return;
  const island = host === 'tab' ? 'a browser tab' : "this island's version of Heliotrope";
  throw new HelioError(
    'HELIO-4006',
    `The run uses ${missing.join(' and ')}, which ${island} does not support. The island can still join other runs.`,
    'Join with `heliotrope join`, in the version that the host has.',
  );
}
