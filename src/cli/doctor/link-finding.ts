import { readFileSync } from 'node:fs';
import { bitRate } from '../../protocol/link-quality.ts';
import type { Finding } from './finding.ts';

/** Across an ocean and back. */
const FAR_S = 0.08;
/** Of a buffer, what was under way when one connection was all that a line had (docs/decisions/0022-links.md). */
const UNDER_WAY = 0.6;
const ENOUGH_BITS_PER_S = 1e9;

/** How much one connection sends over a long line: no more than its buffer in each round trip. Nothing where the system does not say. */
export function linkFinding(file = '/proc/sys/net/ipv4/tcp_wmem'): readonly Finding[] {
  let bytes: number;
  try {
    bytes = Number(readFileSync(file, 'utf8').trim().split(/\s+/)[2]);
  } catch {
    return [];
  }
  if (!(bytes > 0)) return [];
  const bitsPerS = (8 * UNDER_WAY * bytes) / FAR_S;
  const found = `a connection sends about ${bitRate(bitsPerS)} at most over ${1000 * FAR_S} ms there and back`;
  if (bitsPerS >= ENOUGH_BITS_PER_S) return [{ name: 'Long lines', ok: true, found }];
  const fix =
    "Where its link is faster: join or relay with --streams 4; or sysctl -w net.ipv4.tcp_wmem='4096 16384 67108864'";
  return [{ name: 'Long lines', ok: true, found, fix }];
}
