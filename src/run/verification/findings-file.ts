import path from 'node:path';
import { z } from 'zod';
import { KEY_PATTERN } from '../../protocol/identity.ts';
import { writeWhole } from '../../util/files.ts';
import { readJson } from '../folder/run-folder.ts';

/** What checks have shown of the islands of a run, for whoever pays them: it outlasts the run. */

const findingSchema = z.object({
  island: z.string(),
  /** Contributions that were computed again and stood, and their tokens. */
  stood: z.int().min(0),
  tokens: z.int().min(0),
  /** Why its work is false, so that a third can see it too; null: nothing was found. */
  refuted: z.string().nullable(),
});
export type Finding = z.output<typeof findingSchema>;

const findingsSchema = z.object({
  /** What rounds are computed from, as a hash ({@link basisOf}); empty before the first check. */
  basis: z.string().default(''),
  /** Tokens that checked islands handed in, and those that were computed again for it. */
  handedInTokens: z.int().min(0),
  repeatedTokens: z.int().min(0),
  /** By the public keys of the islands. */
  islands: z.record(z.string().regex(KEY_PATTERN), findingSchema),
});
export type Findings = z.output<typeof findingsSchema>;

const FILE = 'checks.json';
const NOTHING: Findings = { basis: '', handedInTokens: 0, repeatedTokens: 0, islands: {} };

/** @param folder of the run */
export function findingsIn(folder: string): Findings {
  const { success, data } = findingsSchema.safeParse(readJson(path.join(folder, FILE)));
  return success ? data : NOTHING;
}

/** @throws HelioError where there is no room for it */
export const writeFindings = (folder: string, findings: Findings): void =>
  writeWhole(path.join(folder, FILE), `${JSON.stringify(findings, null, 2)}\n`);
