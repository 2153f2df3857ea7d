import { contentHash } from '../protocol/hash.ts';

/** The inputs that an island received from the coordinator. */
interface MaskInputs {
  /** The run file, as the JSON text received. */
  readonly job: string;
  readonly runStep: number;
  /** Hashes of the preprocessing and of the base model. */
  readonly preparation: string;
  readonly base: string;
  readonly fragment: Uint8Array;
}

/**
 * A digest of everything an update depends on except the island's data. Masks cancel only between islands with the same
 * digest. It covers the run file and step, because a zero learning rate, or one that saturates `range`, would make an
 * update predictable, so that it hides no other.
 */
export async function modelText({ job, runStep, preparation, base, fragment }: MaskInputs): Promise<string> {
  const how = new TextEncoder().encode(`${preparation}\n${runStep}\n${job}`);
  return [await contentHash(how), base, await contentHash(fragment)].join(' ');
}
