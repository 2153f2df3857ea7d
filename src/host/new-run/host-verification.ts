/** Adjusts a run's preview to what this host can verify now. */
import { whyHostCannotVerify } from '../../coordinator/run/verification/host-ability.ts';
import type { Verifiers } from '../../coordinator/run/verification/trusted/verifiers.ts';
import type { Preview } from './schema.ts';

export interface HostVerification {
  readonly verifiers?: Verifiers | undefined;
}

export async function withHostVerification(preview: Preview, host: HostVerification): Promise<Preview> {
  const { whyUnverified, verificationPackages = [] } = preview;
  if (whyUnverified != null) return preview;
  return {
    ...preview,
    whyUnverified: (await whyHostCannotVerify(verificationPackages, process.env, host.verifiers?.packages)) ?? null,
  };
}
