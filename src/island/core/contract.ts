import { z } from 'zod';
import { HASH_PATTERN } from '../../exchange/protocol/hash.ts';
import { isSignedBy, KEY_PATTERN, SIGNATURE_PATTERN } from '../../exchange/protocol/identity.ts';
import { HelioError } from '../../util/errors.ts';

/**
 * The terms that a federation site approved: the full run file, the host's key and the data preprocessing. The site
 * signs them with its own key and joins only a run that matches, so a run cannot change after approval.
 */
const termsSchema = z.object({
  run: z.string().max(80),
  hostKey: z.string().regex(KEY_PATTERN),
  /** Number of parameters exchanged. */
  parameters: z.int().min(0),
  /** Feature and target columns for tabular data; null otherwise. */
  columns: z.object({ features: z.array(z.string()), targets: z.array(z.string()) }).nullable(),
  /** Hash of the preprocessing (tokenizer or table layout). */
  preparation: z.string().regex(HASH_PATTERN),
  /** The resolved run file. */
  job: z.record(z.string(), z.unknown()),
});
export type Terms = z.output<typeof termsSchema>;

export const contractSchema = z.object({
  terms: termsSchema,
  approval: z
    .object({
      key: z.string().regex(KEY_PATTERN),
      /** When the contract was signed, as Unix time in seconds. */
      atS: z.int().min(0),
      signature: z.string().regex(SIGNATURE_PATTERN),
    })
    .nullable(),
});
export type Contract = z.output<typeof contractSchema>;

export const contractText = (terms: Terms, atS: number): string =>
  `heliotrope contract\n${JSON.stringify([atS, terms])}`;

/** @throws HelioError HELIO-4011 if the site with the public key `key` has not approved these terms */
export async function requireApproved({ terms, approval }: Contract, key: string): Promise<Terms> {
  const isSigned =
    approval?.key === key && (await isSignedBy(key, contractText(terms, approval.atS), approval.signature));
  if (isSigned) return terms;
  throw new HelioError(
    'HELIO-4011',
    approval === null
      ? 'This contract has not been approved.'
      : 'The contract was changed after approval, or was approved by another site.',
    'Review it and approve it on this machine: heliotrope site approve FILE',
  );
}

/** @throws HelioError HELIO-4011 naming the first key of `offered` that differs from the approved terms */
export function requireSameTerms(approved: Terms, offered: Partial<Terms>): void {
  for (const [key, value] of Object.entries(offered)) {
    const difference = differenceOf(approved[key as keyof Terms], plain(value), key);
    if (difference === undefined) continue;
    throw new HelioError(
      'HELIO-4011',
      `The run differs from the one that this site approved: ${difference}.`,
      'No data has left this machine. Review the run again and approve it if you agree: heliotrope site review LINK',
    );
  }
}

/** Normalizes a value by a JSON round trip, as for the stored contract. */
const plain = (value: unknown): unknown => JSON.parse(JSON.stringify(value));

const isObject = (value: unknown): value is Readonly<Record<string, unknown>> =>
  typeof value === 'object' && value !== null;

function differenceOf(before: unknown, now: unknown, keyPath: string): string | undefined {
  if (isObject(before) && isObject(now)) {
    for (const key of new Set([...Object.keys(before), ...Object.keys(now)])) {
      const difference = differenceOf(before[key], now[key], `${keyPath}.${key}`);
      if (difference !== undefined) return difference;
    }
    return undefined;
  }
  return before === now ? undefined : `${keyPath} is ${shown(now)}, but was ${shown(before)}`;
}

const shown = (value: unknown): string => (value === undefined ? 'not set' : JSON.stringify(value).slice(0, 200));
