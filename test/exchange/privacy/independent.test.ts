import {
  createCipheriv,
  createDecipheriv,
  createPrivateKey,
  createPublicKey,
  diffieHellman,
  hash,
  hkdfSync,
} from 'node:crypto';
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { addMasks, MASK_CHUNK } from '../../../src/exchange/privacy/secure-sum/masks.ts';
import type { secureSum } from '../protocol/secure-sum-vectors.ts';

/** Recomputes the secure-sum test vectors with OpenSSL's X25519, HKDF, ChaCha20 and SHA-256. */

const file = new URL('../../../src/exchange/protocol/vectors/secure-sum.json', import.meta.url);
const vectors = JSON.parse(readFileSync(file, 'utf8')) as ReturnType<typeof secureSum>;

const bytes = (text: string): Buffer => Buffer.from(text, 'hex');
const salt = bytes(vectors.hash);

/** DER prefix of a 32-byte key (RFC 8410). */
const secretKey = (secret: string) =>
  createPrivateKey({
    key: Buffer.concat([bytes('302e020100300506032b656e04220420'), bytes(secret)]),
    format: 'der',
    type: 'pkcs8',
  });
const publicKey = (key: string) =>
  createPublicKey({
    key: Buffer.concat([bytes('302a300506032b656e032100'), Buffer.from(key, 'base64url')]),
    format: 'der',
    type: 'spki',
  });

const keyFor = (site: number, other: number, purpose: string): Buffer => {
  const shared = diffieHellman({
    privateKey: secretKey(vectors.secrets[site]!),
    publicKey: publicKey(vectors.sum.sites[other]!.masking),
  });
  return Buffer.from(hkdfSync('sha256', shared, salt, purpose, 32));
};

const maskOf = (seed: string, length: number): Buffer =>
  createCipheriv('chacha20', bytes(seed), Buffer.alloc(16)).update(Buffer.alloc(length));

it('the sum’s hash is the SHA-256 of its text', () => {
  expect(hash('sha256', vectors.texts.sum)).toBe(vectors.hash);
});

it('each pair of sites derives the same mask seed', () => {
  for (const { site, seeds } of vectors.handedIn)
    for (const [other, { seed }] of seeds.entries())
      if (other !== site) expect(keyFor(site, other, `mask ${vectors.model}`).toString('hex')).toBe(seed);
});

it('a payload is the fixed-point update plus all masks', () => {
  for (const { plain, payload, seeds } of vectors.handedIn) {
    const words = new Uint32Array(new Uint8Array(bytes(plain)).buffer);
    for (const { seed, sign } of seeds) {
      const mask = new Uint32Array(new Uint8Array(maskOf(seed, 4 * words.length)).buffer);
      for (let i = 0; i < words.length; i++) words[i]! += sign * mask[i]!;
    }
    expect(Buffer.from(words.buffer).toString('hex')).toBe(payload);
  }
});

it.each([1, 63, 64, 65, 16_384, 40_001])('a mask of %i words is the keystream from block 0', (length) => {
  const seed = crypto.getRandomValues(new Uint8Array(32));
  const words = new Uint32Array(length);
  addMasks(words, [{ seed, sign: 1 }]);
  expect(Buffer.from(words.buffer).equals(maskOf(Buffer.from(seed).toString('hex'), 4 * length))).toBe(true);
  const part = words.slice(MASK_CHUNK);
  addMasks(part, [{ seed, sign: -1 }], MASK_CHUNK);
  addMasks(words, [{ seed, sign: -1 }]);
  expect([...words, ...part].some(Boolean)).toBe(false);
});

it('a committee member can decrypt its shares', () => {
  const [member] = vectors.committee;
  for (const { site, round, sealed } of vectors.handedIn) {
    const box = bytes(sealed[0]!);
    const key = keyFor(member!, site, `shares ${site} ${member} ${round}`);
    const cipher = createDecipheriv('chacha20-poly1305', key, box.subarray(0, 12), { authTagLength: 16 });
    cipher.setAuthTag(box.subarray(-16));
    const shares = Buffer.concat([cipher.update(box.subarray(12, -16)), cipher.final()]);
    expect(shares).toHaveLength(32 * vectors.sum.sites.length);
    const own = shares.subarray(32 * site, 32 * (site + 1)).toString('hex');
    expect(vectors.answers[0]!.shares).toContain(own);
  }
});

it('the result is the weighted mean of the clamped values', () => {
  const total = vectors.handedIn.reduce((sum, { weight }) => sum + weight, 0);
  for (const [i, mean] of vectors.mean.entries()) {
    const within = (value: number): number => Math.max(-vectors.range, Math.min(vectors.range, value));
    const plain = vectors.handedIn.reduce((sum, { weight, numbers }) => sum + weight * within(numbers[i]!), 0) / total;
    expect(mean).toBeCloseTo(plain, 6);
  }
});
