import { type IslandMessage, MAX_HELLO_BYTES } from '../../protocol/messages.ts';
import { HelioError } from '../../util/errors.ts';
import { requireVersion } from './handshake.ts';
import type { Peer } from './peer.ts';

/**
 * Parses a message, enforcing the peer's rate and size limits.
 *
 * @returns undefined for an unknown kind
 * @throws HelioError HELIO-4004 if malformed, HELIO-4003 over the rate limit, HELIO-4006 without a common version
 */
export function readMessage(peer: Peer, data: Buffer, nowMs: number): IslandMessage | undefined {
  if (!peer.limit.take(nowMs))
    throw new HelioError('HELIO-4003', 'The island exceeded its message rate limit.', 'Send fewer messages.');
  const isMember = peer.name !== undefined;
  if (!isMember && data.length > MAX_HELLO_BYTES)
    throw new HelioError('HELIO-4004', `The first message is too large: ${data.length} bytes.`, 'Send hello first.');
  const text = data.toString();
  if (peer.stage === 'stranger') requireVersion(text);
  return peer.channel.message(text);
}
