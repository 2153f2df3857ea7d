import { createPrivateKey, createPublicKey, diffieHellman, type KeyObject } from 'node:crypto';
import { type MaskingKeys, newMaskingKeys, type Random } from '../../../src/exchange/privacy/secure-sum/keys.ts';
import { fromBase64 } from '../../../src/exchange/protocol/identity.ts';

/** DER prefixes of 32-byte keys (RFC 8410). */
const SECRET = Buffer.from('302e020100300506032b656e04220420', 'hex');
const PUBLIC = Buffer.from('302a300506032b656e032100', 'hex');

const publicKeys = new Map<string, KeyObject>();
function publicKeyOf(key: string): KeyObject {
  const known =
    publicKeys.get(key) ??
    createPublicKey({ key: Buffer.concat([PUBLIC, fromBase64(key)]), format: 'der', type: 'spki' });
  publicKeys.set(key, known);
  return known;
}

/** Computes shared secrets with OpenSSL, ten times faster than the product's pure JavaScript. */
class Agreements extends Map<string, Uint8Array> {
  readonly #privateKey: KeyObject;
  constructor(secret: Uint8Array) {
    super();
    this.#privateKey = createPrivateKey({ key: Buffer.concat([SECRET, secret]), format: 'der', type: 'pkcs8' });
  }
  override get(other: string): Uint8Array {
    const known = super.get(other);
    if (known !== undefined) return known;
    const agreed = new Uint8Array(diffieHellman({ privateKey: this.#privateKey, publicKey: publicKeyOf(other) }));
    this.set(other, agreed);
    return agreed;
  }
}

/** Masking keys for tests with many sites in one process. */
export function quickKeys(random: Random): MaskingKeys {
  const keys = newMaskingKeys(random);
  return { ...keys, agreed: new Agreements(keys.secret) };
}
