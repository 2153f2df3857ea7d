import { z } from 'zod';
import { HASH_PATTERN } from '../protocol/hash.ts';
import { isSignedBy, KEY_PATTERN, SIGNATURE_PATTERN } from '../protocol/identity.ts';
import { HelioError } from '../util/errors.ts';

/**
 * What a site has agreed to, so that a run cannot become another after somebody has approved it: the whole run file, who hosts it, and how its data are read. Signed
 * by the site's own key, it lets the site take part in exactly that.
 */
const termsSchema = z.object({
  run: z.string().max(80),
  hostKey: z.string().regex(KEY_PATTERN),
  /** Parameters that are exchanged. */
  parameters: z.int().min(0),
  /** Of a table, those that are read and those that are predicted; null of other data. */
  columns: z.object({ features: z.array(z.string()), targets: z.array(z.string()) }).nullable(),
  /** Of how data become numbers. */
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
      /** Seconds since 1970. */
      atS: z.int().min(0),
      signature: z.string().regex(SIGNATURE_PATTERN),
    })
    .nullable(),
});
export type Contract = z.output<typeof contractSchema>;

/** What is signed. */
export const contractText = (terms: Terms, atS: number): string =>
  `heliotrope contract\n${JSON.stringify([atS, terms])}`;

/** @param key of the site that takes part @throws HelioError HELIO-4011 when it has not approved these terms */
export async function requireApproved({ terms, approval }: Contract, key: string): Promise<Terms> {
  const isSigned =
    approval?.key === key && (await isSignedBy(key, contractText(terms, approval.atS), approval.signature));
  if (isSigned) return terms;
  throw new HelioError(
    'HELIO-4011',
    approval === null
      ? 'Nobody has approved this contract.'
      : 'The contract was changed after it was approved, or another site has approved it.',
    'Read it, and approve it on this machine: heliotrope site approve FILE',
  );
}

/**
 * The run as it is offered now is the one that was approved. What is not said again is not compared.
 *
 * @throws HelioError HELIO-4011 with the first difference
 */
export function requireSameTerms(approved: Terms, offered: Partial<Terms>): void {
  for (const [key, value] of Object.entries(offered)) {
    const difference = differenceOf(approved[key as keyof Terms], plain(value), key);
    if (difference === undefined) continue;
    throw new HelioError(
      'HELIO-4011',
      `The run is not the one that this site has approved: ${difference}.`,
      'Nothing has left this machine. Look at it anew, and approve it if you agree: heliotrope site review LINK',
    );
  }
}

/** As it is after it was in a file. */
const plain = (value: unknown): unknown => JSON.parse(JSON.stringify(value));

const isObject = (value: unknown): value is Readonly<Record<string, unknown>> =>
  typeof value === 'object' && value !== null;

function differenceOf(before: unknown, now: unknown, place: string): string | undefined {
  if (isObject(before) && isObject(now)) {
    for (const key of new Set([...Object.keys(before), ...Object.keys(now)])) {
      const difference = differenceOf(before[key], now[key], `${place}.${key}`);
      if (difference !== undefined) return difference;
    }
    return undefined;
  }
  return before === now ? undefined : `${place} is ${shown(now)}, and was ${shown(before)}`;
}

const shown = (value: unknown): string => (value === undefined ? 'left out' : JSON.stringify(value).slice(0, 200));
