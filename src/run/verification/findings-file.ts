import path from 'node:path';
import { z } from 'zod';
import { KEY_PATTERN } from '../../protocol/identity.ts';
import { readJson, writeFileAtomic } from '../../util/files.ts';

/** Verification results for one island. They decide its payment and are kept after the run ends. */

const findingSchema = z.object({
  island: z.string(),
  /** The number of checks that passed, and their tokens. */
  stood: z.int().min(0),
  tokens: z.int().min(0),
  /** Evidence of incorrect work that a third party can check, or null if none was found. */
  refuted: z.string().nullable(),
  /** `steps`: sampled microbatches are recomputed. `none`: this island cannot be verified. Absent: whole rounds are. */
  method: z.enum(['steps', 'none']).exactOptional(),
  /** With `steps`: the merged tokens that have passed verification and may be paid. Never decreases. */
  payableTokens: z.int().min(0).exactOptional(),
  /** With `steps`: merged tokens that will never be paid, because challenges were not answered. Not a proven cheat. */
  forfeitedTokens: z.int().min(0).exactOptional(),
  /** With `steps`: challenges that await the island's answer, or the recomputation. */
  pending: z.int().min(0).exactOptional(),
});
export type Finding = z.output<typeof findingSchema>;

const findingsSchema = z.object({
  /** Hash of the recomputation inputs ({@link basisOf}). Empty before the first check. */
  basis: z.string().default(''),
  /** Tokens submitted by verified islands, and tokens recomputed. */
  handedInTokens: z.int().min(0),
  repeatedTokens: z.int().min(0),
  /** Keyed by island public key. */
  islands: z.record(z.string().regex(KEY_PATTERN), findingSchema),
});
export type Findings = z.output<typeof findingsSchema>;

const FILE = 'checks.json';
const NOTHING: Findings = { basis: '', handedInTokens: 0, repeatedTokens: 0, islands: {} };

/** @param folder the run's folder */
export function findingsIn(folder: string): Findings {
  const { success, data } = findingsSchema.safeParse(readJson(path.join(folder, FILE)));
  return success ? data : NOTHING;
}

/** @throws HelioError if the file cannot be written */
export const writeFindings = (folder: string, findings: Findings): void =>
  writeFileAtomic(path.join(folder, FILE), `${JSON.stringify(findings, null, 2)}\n`);
