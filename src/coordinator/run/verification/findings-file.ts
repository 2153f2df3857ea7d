import path from 'node:path';
import { z } from 'zod';
import { KEY_PATTERN } from '../../../exchange/protocol/identity.ts';
import { writeFileAtomic } from '../../../util/files.ts';
import { readRecord } from '../../../util/json-file.ts';
import { type Finding, findingSchema } from './steps/finding.ts';
import { stepInputsSchema } from './steps/step-inputs.ts';

/** The run's verification results, in `checks.json`. */

export type { Finding };

const findingsSchema = z.object({
  /** Hash of the recomputation inputs ({@link basisOf}). Empty before the first check. */
  basis: z.string().default(''),
  stepInputs: stepInputsSchema.exactOptional(),
  /** Tokens submitted by verified islands, and tokens recomputed. */
  handedInTokens: z.int().min(0),
  repeatedTokens: z.int().min(0),
  /** Keyed by island public key. */
  islands: z.record(z.string().regex(KEY_PATTERN), findingSchema),
});
export type Findings = z.output<typeof findingsSchema>;

const FILE = 'checks.json';
const NOTHING: Findings = { basis: '', handedInTokens: 0, repeatedTokens: 0, islands: {} };

/**
 * @param folder the run's folder
 * @throws HelioError HELIO-3001 if the file is damaged. Starting afresh would forget bans and held payments.
 */
export function findingsIn(folder: string): Findings {
  const remedy =
    'Restore it from a backup. Deleting it forgets all verification results, so that held work may be paid even if it was false.';
  return readRecord(path.join(folder, FILE), findingsSchema, remedy) ?? NOTHING;
}

/** @throws HelioError if the file cannot be written */
export const writeFindings = (folder: string, findings: Findings): void =>
  writeFileAtomic(path.join(folder, FILE), `${JSON.stringify(findings, null, 2)}\n`);

/** Marks the islands that were verified by steps as unverified from now on, so that their payment is not held. */
export function endStepChecks(folder: string, findings: Findings): void {
  const held = Object.entries(findings.islands).filter(([, { method, refuted }]) => method === 'steps' && !refuted);
  const ended = held.map(([key, { island, stood, tokens }]) => [
    key,
    { island, stood, tokens, refuted: null, method: 'none' },
  ]);
  if (ended.length > 0)
    writeFindings(folder, { ...findings, islands: { ...findings.islands, ...Object.fromEntries(ended) } });
}
