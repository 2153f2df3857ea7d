import type { Packed } from './frame.ts';
import { digest, hex } from './hash.ts';

/**
 * An island lists its cached base models in `resume.beginnings`, as complete downloads. It names them by tag, never by
 * hash: a host that learned the hash of another tenant's private base could have the island train on that base, and
 * infer its weights from the updates. A host that does not know tags sends the whole base.
 */

/** The text whose SHA-256 is the tag of the base with this content hash. */
export const cacheTagText = (hash: string): string => `heliotrope cached base\n${hash}`;

/** Adds the tag under which an island may list a base model. Other payloads are returned unchanged. */
export async function withCacheTag(packed: Packed): Promise<Packed> {
  if (packed.content.kind !== 'base') return packed;
  return { ...packed, cacheTag: hex(await digest(new TextEncoder().encode(cacheTagText(packed.hash)))) };
}

/** An entry of `beginnings`: how many bytes of a payload the receiver has. */
export interface HeldBytes {
  readonly hash: string;
  readonly bytes: number;
}

/** The offset at which to send a payload, and the entries that remain for other payloads. */
export function resumeOffset(
  held: readonly HeldBytes[],
  { hash, cacheTag, payload }: Packed,
): { readonly from: number; readonly rest: HeldBytes[] } {
  const matches = (entry: HeldBytes): boolean =>
    entry.hash === hash ? entry.bytes <= payload.length : entry.hash === cacheTag && entry.bytes === payload.length;
  return {
    from: Math.max(0, ...held.filter(matches).map(({ bytes }) => bytes)),
    rest: held.filter((entry) => !matches(entry)),
  };
}
