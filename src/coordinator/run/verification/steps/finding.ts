import { z } from 'zod';

/** Verification results for one island. They decide its payment and are kept after the run ends. */

const counter = z.int().min(0);

/** `step-account.ts` keeps this record. */
const stepAccountSchema = z.object({
  /** The names under which this key has joined. */
  islands: z.array(z.string()),
  /** The island's steps and compressed updates, from which its next challenge's probability follows. */
  steps: counter,
  updates: counter,
  /** Step checks that passed, and checks that were unanswered or inconclusive. */
  passed: counter,
  unverified: counter,
  seenAtS: z.number(),
  /** By island: the committed steps of its round when the host last shut down. It may claim no more after the restart. */
  roundSteps: z.record(z.string(), counter).exactOptional(),
  mergedTokens: counter,
  /** The tokens of the released periods, before forfeits. */
  releasedTokens: counter,
  forfeitedTokens: counter,
  payableTokens: counter,
  /**
   * Mismatches that look like rounding, since the last release: the work that their checks stand for, and what they cost
   * unless excused. `excusableTokens` is the work that passed checks can still excuse.
   */
  rounding: z.object({ doubtedTokens: counter, costTokens: counter, excusableTokens: counter }).exactOptional(),
  /** The forfeits of unanswered checks, which are pending while passed checks may still excuse them. */
  lost: z.object({ tokens: counter, excusedTokens: counter }).exactOptional(),
  periodCount: counter,
  /** The periods that are not released. `endTokens` is `mergedTokens` at a period's end. */
  periods: z.array(
    z.object({
      number: counter,
      drawn: counter,
      passed: counter,
      inconclusive: counter,
      endTokens: counter.optional(),
    }),
  ),
  open: z.array(
    z.object({
      id: z.string().regex(/^[0-9a-f-]+$/),
      island: z.string(),
      period: counter,
      forfeitTokens: counter,
      isStep: z.boolean(),
      isAnswered: z.boolean(),
      /** Open at a failover, so the island may have delivered its answer to the failed host, and deleted it. */
      isInherited: z.boolean().exactOptional(),
    }),
  ),
});
export type StepAccount = z.output<typeof stepAccountSchema>;

export const findingSchema = z.object({
  island: z.string(),
  /** The number of checks that passed, and their tokens. */
  stood: z.int().min(0),
  tokens: z.int().min(0),
  /** Evidence of incorrect work that a third party can check, or null if none was found. */
  refuted: z.string().nullable(),
  /** `steps`: sampled microbatches are recomputed. `none`: this island cannot be verified. Absent in findings on whole rounds, of islands up to 0.3.0. */
  method: z.enum(['steps', 'none']).exactOptional(),
  /** With `steps`: the merged tokens that have passed verification and may be paid. Never decreases. */
  payableTokens: z.int().min(0).exactOptional(),
  /** With `steps`: merged tokens that will never be paid, because challenges were not answered. Not a proven cheat. */
  forfeitedTokens: z.int().min(0).exactOptional(),
  /** With `steps`: challenges that await the island's answer, or the recomputation. */
  pending: z.int().min(0).exactOptional(),
  account: stepAccountSchema.exactOptional(),
});
export type Finding = z.output<typeof findingSchema>;

export interface StepFindings {
  readonly islands: Readonly<Record<string, Finding>>;
  /** Tokens merged and recomputed in this session. */
  readonly mergedTokens: number;
  readonly recomputedTokens: number;
}
