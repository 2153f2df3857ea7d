/**
 * The secure sum of the sites' validation scores. Each pair of sites adds and subtracts one mask, as for updates. Nobody
 * holds shares of these masks, so a sum that lacks a site is never opened.
 */

import { chacha20 } from '@noble/ciphers/chacha.js';
import { sha256 } from '@noble/hashes/sha2.js';
import { base64url, fromBase64 } from '../../protocol/identity.ts';
import type { ScoreSum } from '../../protocol/secure-sum.ts';
import { keyFor, type MaskingKeys, NONCE_BYTES } from './keys.ts';

/** Numbers are fixed-point integers modulo 2¹²⁸, because a regression's squared errors may be tiny or huge. */
const [WORD_BYTES, FRACTION] = [16, 2 ** 48];
/** Leaves room for the sum of 2¹⁴ sites. */
export const MAX_SCORE = 2 ** 64;

function wordsOf(bytes: Uint8Array): bigint[] {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  return Array.from(
    { length: Math.floor(bytes.length / WORD_BYTES) },
    (_, i) => (view.getBigUint64(WORD_BYTES * i) << 64n) | view.getBigUint64(WORD_BYTES * i + 8),
  );
}

function textOf(words: readonly bigint[]): string {
  const view = new DataView(new ArrayBuffer(WORD_BYTES * words.length));
  for (const [i, word] of words.entries()) {
    view.setBigUint64(WORD_BYTES * i, word >> 64n);
    view.setBigUint64(WORD_BYTES * i + 8, word);
  }
  return base64url(new Uint8Array(view.buffer));
}

/**
 * @param scores from 0 on; larger ones than {@link MAX_SCORE} and NaN count as that, and missing ones as 0
 * @param me this site's index in `sum.sites`
 */
export function maskScores(
  scores: readonly number[],
  run: string,
  sum: ScoreSum,
  own: MaskingKeys,
  me: number,
): string {
  const { session, sites, length } = sum;
  const context = sha256(new TextEncoder().encode(JSON.stringify([run, session, sites.map((site) => site.masking)])));
  const words = Array.from({ length }, (_, i) => {
    const score = scores[i] ?? 0;
    return BigInt(Math.round((Number.isNaN(score) ? MAX_SCORE : Math.min(score, MAX_SCORE)) * FRACTION));
  });
  for (const [other, { masking }] of sites.entries()) {
    if (other === me) continue;
    const key = keyFor(own, masking, context, 'scores');
    const mask = wordsOf(chacha20(key, new Uint8Array(NONCE_BYTES), new Uint8Array(WORD_BYTES * length)));
    for (const [i, word] of mask.entries()) words[i]! += other > me ? word : -word;
  }
  return textOf(words);
}

/** @param total of the sites so far */
export function addMaskedScores(total: string | undefined, masked: string, length: number): string {
  const [sum, added] = [total ?? '', masked].map((text) => wordsOf(fromBase64(text)));
  return textOf(Array.from({ length }, (_, i) => (sum![i] ?? 0n) + (added![i] ?? 0n)));
}

/** @param total of all sites */
export const openScores = (total: string): number[] =>
  wordsOf(fromBase64(total)).map((word) => Number(word) / FRACTION);
