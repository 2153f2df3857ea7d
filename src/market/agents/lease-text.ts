import { sanitized } from '../../util/terminal-text.ts';
import { formatCredits } from '../core/ledger/money.ts';
import { describeVerification } from '../core/model/verification.ts';
import type { LeaseView } from '../server/schema.ts';

type Checked = Pick<LeaseView, 'verification' | 'isRejected' | 'pendingMicro' | 'withheldMicro'>;

/** The credits of a lease that are not paid. Empty if there are none. */
export function describeUnpaid({ verification, pendingMicro = 0, withheldMicro = 0 }: Checked): string {
  const awaited = verification?.method === 'steps' ? 'verification' : "the tenant's confirmation";
  return [
    ...(pendingMicro === 0 ? [] : [`${formatCredits(pendingMicro)} credits wait for ${awaited}`]),
    ...(withheldMicro === 0 ? [] : [`${formatCredits(withheldMicro)} credits are withheld`]),
  ].join('; ');
}

/** Whether a lease's work is verified, and what is not paid. Empty if the market or the tenant does not say. */
export function describeLeaseChecks(lease: Checked): string {
  const { verification, isRejected } = lease;
  const result = isRejected ? 'rejected by its tenant' : verification && describeVerification(verification);
  return [sanitized(result ?? '', 400), describeUnpaid(lease)].filter(Boolean).join('; ');
}
