import type { SumContext } from '../src/privacy/secure-sum/committee.ts';
import { NONCE_BYTES, SEAL_BYTES } from '../src/privacy/secure-sum/keys.ts';
import { derivedShares } from '../src/privacy/secure-sum/site.ts';
import { SEED_BYTES } from '../src/protocol/secure-sum.ts';

/** Bytes that each site sends to the committee member at position `place`. */
export const sealedBytes = (context: SumContext, place: number, seeds: number): number =>
  place < derivedShares(context) ? NONCE_BYTES : SEED_BYTES * seeds + SEAL_BYTES;
