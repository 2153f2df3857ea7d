import { chacha20poly1305 } from '@noble/ciphers/chacha.js';
import { x25519 } from '@noble/curves/ed25519.js';
import { hkdf } from '@noble/hashes/hkdf.js';
import { sha256 } from '@noble/hashes/sha2.js';
import { base64url, fromBase64 } from '../../protocol/identity.ts';

/** Returns cryptographically secure random bytes. */
export type Random = (bytes: number) => Uint8Array;

/** An island's X25519 key pair (RFC 7748). Shared secrets are cached, as each costs a scalar multiplication. */
export interface MaskingKeys {
  readonly secret: Uint8Array;
  /** The public key in base64url. */
  readonly public: string;
  readonly agreed: Map<string, Uint8Array>;
}

/** The u-coordinate of the base point (RFC 7748, section 4.1). */
const BASE_POINT = Uint8Array.from({ length: 32 }, (_, i) => (i === 0 ? 9 : 0));

export function newMaskingKeys(random: Random): MaskingKeys {
  const secret = random(32);
  // `getPublicKey` would first build a table of multiples, which slows the start of every island.
  return { secret, public: base64url(x25519.scalarMult(secret, BASE_POINT)), agreed: new Map() };
}

/** Whether a public key is usable. A low-order point would make key agreement fail at every other site. */
export function isMaskingKey(key: string): boolean {
  try {
    x25519.getSharedSecret(new Uint8Array(32).fill(1), fromBase64(key));
    return true;
  } catch {
    return false;
  }
}

/** Cache size: enough for a few sums with different islands. */
const MAX_CACHED_SECRETS = 4_096;

function agreedWith({ secret, agreed }: MaskingKeys, other: string): Uint8Array {
  const known = agreed.get(other);
  if (known !== undefined) return known;
  if (agreed.size >= MAX_CACHED_SECRETS) agreed.clear();
  const shared = x25519.getSharedSecret(secret, fromBase64(other));
  agreed.set(other, shared);
  return shared;
}

/** Derives a pairwise key for one purpose in one sum: HKDF-SHA256 (RFC 5869) with the sum's hash as salt. */
export const keyFor = (own: MaskingKeys, other: string, context: Uint8Array, purpose: string): Uint8Array =>
  hkdf(sha256, agreedWith(own, other), context, new TextEncoder().encode(purpose), 32);

export const NONCE_BYTES = 12;
const TAG_BYTES = 16;
/** Overhead of an encrypted message. */
export const SEAL_BYTES = NONCE_BYTES + TAG_BYTES;

/** ChaCha20-Poly1305 (RFC 8439): nonce, ciphertext, tag. */
export function seal(key: Uint8Array, plain: Uint8Array, random: Random): Uint8Array {
  const nonce = random(NONCE_BYTES);
  const sealed = new Uint8Array(plain.length + SEAL_BYTES);
  sealed.set(nonce);
  sealed.set(chacha20poly1305(key, nonce).encrypt(plain), NONCE_BYTES);
  return sealed;
}

/** @returns undefined if authentication fails: wrong key or modified message */
export function unseal(key: Uint8Array, sealed: Uint8Array): Uint8Array | undefined {
  if (sealed.length < SEAL_BYTES) return undefined;
  try {
    return chacha20poly1305(key, sealed.subarray(0, NONCE_BYTES)).decrypt(sealed.subarray(NONCE_BYTES));
  } catch {
    return undefined;
  }
}
