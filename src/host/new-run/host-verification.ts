/** Adjusts a run's preview to what this host can verify now, and to the checks that its operator requires. */
import { capabilityAttributes } from '../../market/core/model/terms.ts';
import { whyHostCannotVerify } from '../../run/verification/host-ability.ts';
import type { Verifiers } from '../../run/verification/trusted/verifiers.ts';
import type { Preview } from './schema.ts';

export interface HostVerification {
  readonly verifiers?: Verifiers | undefined;
  readonly requiresStepChecks?: boolean | undefined;
}

/** Offers do not list `step-checks`. This capability came with the same release, and all its offers have it. */
const HAS_STEP_CHECKS = capabilityAttributes(['modules-to-save']);

export async function withHostVerification(preview: Preview, host: HostVerification): Promise<Preview> {
  const { whyUnverified, verificationPackages = [], order } = preview;
  if (whyUnverified != null) return preview;
  return {
    ...preview,
    whyUnverified: (await whyHostCannotVerify(verificationPackages, process.env, host.verifiers?.packages)) ?? null,
    order: host.requiresStepChecks ? { ...order, attributes: { ...order.attributes, ...HAS_STEP_CHECKS } } : order,
  };
}
