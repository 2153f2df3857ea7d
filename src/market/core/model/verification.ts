import { z } from 'zod';
import { count, integer } from '../../../util/format.ts';

/** How a lease's work is verified, as its tenant reports it. */

const amount = z.int().min(0);
export const MAX_REASON_CHARS = 300;

export const verificationSchema = z.object({
  /** `steps`: sampled microbatches are recomputed. `rounds`: sampled rounds are. `none`: the work is not verified. */
  method: z.enum(['steps', 'rounds', 'none']),
  /** The checks that have passed, and those that await the island's answer or the recomputation. */
  passed: amount,
  pending: amount,
  /** Merged tokens that are not paid, because challenges were not answered. */
  forfeitedTokens: amount,
  /** With `none`: why not. */
  reason: z.string().max(MAX_REASON_CHARS).optional(),
});
export type WorkVerification = z.output<typeof verificationSchema>;

/** The longest that a payment waits for step checks. The market then pays it, so no tenant can stall a provider. */
export const MAX_HOLD_S = 7 * 86_400;

/** Such as "verified by steps: 12 checks passed, 3 pending". */
export function describeVerification({ method, passed, pending, forfeitedTokens, reason }: WorkVerification): string {
  if (method === 'none') return reason === undefined ? 'not verified' : `not verified: ${reason}`;
  const parts = [
    `${count(passed, 'check')} passed`,
    ...(pending === 0 ? [] : [`${integer(pending)} pending`]),
    ...(forfeitedTokens === 0 ? [] : [`${count(forfeitedTokens, 'token')} forfeited for unanswered challenges`]),
  ];
  return `${passed === 0 ? 'to be verified' : 'verified'} by ${method}: ${parts.join(', ')}`;
}

/** @param refuted the evidence that the island's work is false, or null */
export const describeIslandVerification = (island: WorkVerification & { readonly refuted: string | null }): string =>
  island.refuted === null
    ? describeVerification(island)
    : `failed verification; its held work is not paid. ${island.refuted}`;
