import { readFileSync } from 'node:fs';
import { bitRate } from '../../protocol/link-quality.ts';
import type { Finding } from './finding.ts';

/** A typical intercontinental round-trip time. */
const ROUND_TRIP_S = 0.08;
/** Measured share of the TCP send buffer that is in flight on a single connection (`npm run bench planet -- --only links`). */
const IN_FLIGHT_SHARE = 0.6;
const ENOUGH_BITS_PER_S = 1e9;

/**
 * The throughput limit of one TCP connection at high latency: one send buffer per round trip. Empty if the system does
 * not report the buffer size.
 */
export function linkFinding(file = '/proc/sys/net/ipv4/tcp_wmem'): readonly Finding[] {
  let bytes: number;
  try {
    bytes = Number(readFileSync(file, 'utf8').trim().split(/\s+/)[2]);
  } catch {
    return [];
  }
  if (!(bytes > 0)) return [];
  const bitsPerS = (8 * IN_FLIGHT_SHARE * bytes) / ROUND_TRIP_S;
  const found = `one TCP connection sends at most about ${bitRate(bitsPerS)} at a round-trip time of ${1000 * ROUND_TRIP_S} ms`;
  if (bitsPerS >= ENOUGH_BITS_PER_S) return [{ name: 'TCP throughput', ok: true, found }];
  const fix = "On a faster link: join or relay with --streams 4; or sysctl -w net.ipv4.tcp_wmem='4096 16384 67108864'";
  return [{ name: 'TCP throughput', ok: true, found, fix }];
}
