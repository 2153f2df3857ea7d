import { z } from 'zod';
import { HASH_PATTERN } from './hash.ts';
import { isSignedBy, KEY_PATTERN, SIGNATURE_PATTERN, updateText } from './identity.ts';

/** A receipt for merged work. The island signs its update and the host signs the merge, so either can prove it. */
const counter = z.int().min(0);

export const receiptSchema = z.object({
  run: z.string().regex(/^[A-Za-z0-9._-]{1,80}$/),
  island: z.string().regex(/^[a-z0-9][a-z0-9-]{0,62}$/),
  key: z.string().regex(KEY_PATTERN),
  fragment: counter,
  /** The model version on which the update was trained, and the version that it was merged into. */
  version: counter,
  merged: counter,
  round: counter,
  /** Steps and tokens credited by the coordinator: the island's claim, capped by the elapsed time. */
  steps: counter,
  tokens: counter,
  /** The update's weight in the merge. */
  share: z.number().min(0).max(1),
  hash: z.string().regex(HASH_PATTERN),
  /** When the receipt was issued, as Unix time in seconds. */
  atS: counter,
  /** The island's signature of its update. */
  handedIn: z.string().regex(SIGNATURE_PATTERN),
  /** The other fields that the island signed. Absent in receipts of earlier versions. */
  claimed: z
    .object({ steps: counter, tokens: counter, form: z.string().max(32), codec: z.string().max(32) })
    .optional(),
});
export type Receipt = z.output<typeof receiptSchema>;

export function receiptText(receipt: Receipt): string {
  const { run, island, key, fragment, version, merged, round, steps, tokens, share, hash, atS, handedIn } = receipt;
  const { claimed } = receipt;
  const fields = [run, island, key, fragment, version, merged, round, steps, tokens, share, hash, atS, handedIn];
  const ofIsland = claimed === undefined ? [] : [claimed.steps, claimed.tokens, claimed.form, claimed.codec];
  return `heliotrope receipt\n${JSON.stringify([...fields, ...ofIsland])}`;
}

/** Verifies the host's signature and, if `claimed` is present, the island's. */
export async function isGenuine(receipt: Receipt, signature: string, hostKey: string): Promise<boolean> {
  const { run, key, hash, handedIn, claimed } = receipt;
  if (!(await isSignedBy(hostKey, receiptText(receipt), signature))) return false;
  return claimed === undefined || isSignedBy(key, updateText(run, { ...receipt, ...claimed }, hash), handedIn);
}
