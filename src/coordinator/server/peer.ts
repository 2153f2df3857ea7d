import type { Socket } from 'node:net';
import type { WebSocket } from 'ws';
import type { BandwidthMeter } from '../../exchange/net/bandwidth-meter.ts';
import { type TokenBucket, unauthenticatedLimit } from '../../exchange/net/limits.ts';
import type { Traffic } from '../../exchange/net/traffic-counter.ts';
import { Channel, overWebSocket, type SendScheduler } from '../../exchange/protocol/channel.ts';
import type { EngineReport } from '../../exchange/protocol/engine-report.ts';
import type { Reception } from '../../exchange/protocol/frame.ts';
import type { IslandLocation } from '../../exchange/protocol/location.ts';
import { type CoordinatorMessage, type IslandMessage, islandMessageSchema } from '../../exchange/protocol/messages.ts';
import type { RelayedLink } from '../../exchange/protocol/relay.ts';
import type { SliceLink } from './slice-link.ts';

export type Hello = IslandMessage & { readonly kind: 'hello' };
export type Resume = IslandMessage & { readonly kind: 'resume' };

/**
 * unauthenticated: no hello yet · checking: the hello is being verified · asking: awaits the host's approval ·
 * admitted: must send `resume` · joined: takes part in the run · refused: further input is ignored.
 */
export type Stage = 'unauthenticated' | 'checking' | 'asking' | 'admitted' | 'joined' | 'refused';

/** An island's self-reported hardware; not verified. */
export interface Machine {
  readonly host: Hello['host'];
  readonly device: string;
  readonly engine?: EngineReport | undefined;
  readonly threads: number;
  readonly place?: IslandLocation | undefined;
  readonly publicProfile?: Hello['publicProfile'];
  readonly relay?: string | undefined;
  readonly role?: Hello['role'];
}

export interface Peer {
  readonly socket: WebSocket;
  /** The underlying TCP socket, whose byte counts include incomplete messages. */
  readonly wire: Socket;
  /** {@link bytesFrom} at the last heartbeat check. */
  heardBytes: number;
  readonly address: string;
  /** Whether the peer runs on this machine. Its measured link then shows the CPU load, not a network. */
  readonly isLocal: boolean;
  /** The random challenge that the peer must sign to authenticate. */
  readonly nonce: string;
  limit: TokenBucket;
  readonly channel: Channel<typeof islandMessageSchema, CoordinatorMessage>;
  /** The number of updates being buffered, by fragment. */
  readonly begun: Map<number, number>;
  /** The fragments for which an update from this peer is being processed. */
  readonly taking: Set<number>;
  /** When the island last reported that it is encoding, by fragment. */
  encodingAtMs?: Map<number, number>;
  /** Set if the connection uses the sliced exchange. */
  slices?: SliceLink;
  stage: Stage;
  /** Whether a payload that the peer requested by hash is being sent. */
  isFetching: boolean;
  /** The island's self-reported traffic with other islands. */
  exchanged: Traffic;
  /** Partial downloads from earlier connections, to be resumed. */
  beginnings: Resume['beginnings'];
  /** Capabilities that both sides have. */
  capabilities: readonly string[];
  /** The island's name; set on admission. */
  name: string | undefined;
  /** Whether the peer runs another version of Heliotrope. If so, its malformed messages do not count toward a ban. */
  isOtherVersion: boolean;
  key: string;
  evaluates: boolean;
  /** The island's public key for masks; set if the run uses secure aggregation. */
  masking: Hello['masking'];
  /** The island's role in reinforcement learning. */
  role?: Hello['role'];
  machine: Machine | undefined;
  /** The invitation that the island presented. One use is counted when the island joins. */
  invitation: { readonly id: string; readonly uses: number } | null;
  /** Bytes flushed to the peer's socket, and when that count last grew. */
  taken: { readonly bytes: number; readonly atMs: number };
  /** Measures bandwidth and latency, from admission on. */
  link: BandwidthMeter | undefined;
  /** The upload cap currently set by the island's owner, which may change by the hour. */
  upBitsPerS: number | undefined;
  /** The relay that has opened this connection for its island. */
  relay: string | undefined;
  /** The relay's latest measurement of the link to the island. */
  relayed?: RelayedLink;
  /** A sequence number that increases with every admitted connection. */
  number: number;
}

export function newPeer(
  socket: WebSocket,
  wire: Socket,
  address: string,
  {
    isLocal = false,
    nonce,
    reception,
    up,
    nowMs,
  }: {
    readonly isLocal?: boolean;
    readonly nonce: string;
    readonly reception: Reception;
    readonly up: SendScheduler | undefined;
    readonly nowMs: number;
  },
): Peer {
  return {
    socket,
    wire,
    heardBytes: wire.bytesRead,
    address,
    isLocal,
    nonce,
    limit: unauthenticatedLimit(nowMs),
    channel: new Channel(overWebSocket(socket), islandMessageSchema, reception, up),
    begun: new Map(),
    taking: new Set(),
    stage: 'unauthenticated',
    isFetching: false,
    exchanged: { sentBytes: 0, receivedBytes: 0 },
    beginnings: [],
    capabilities: [],
    name: undefined,
    isOtherVersion: false,
    key: '',
    evaluates: true,
    masking: undefined,
    machine: undefined,
    invitation: null,
    taken: { bytes: 0, atMs: nowMs },
    link: undefined,
    upBitsPerS: undefined,
    relay: undefined,
    number: 0,
  };
}

/** An island's traffic on this connection, plus its slices and its peer-to-peer traffic. */
export const trafficOn = ({ channel, exchanged, slices }: Peer): Traffic => ({
  sentBytes: channel.sentBytes + (slices?.sentBytes ?? 0) + exchanged.receivedBytes,
  receivedBytes: channel.receivedBytes + (slices?.receivedBytes ?? 0) + exchanged.sentBytes,
});

/** Payload bytes that the peer has yet to download. */
export const waitingBytesOf = ({ channel, slices }: Peer): number => channel.waitingBytes + (slices?.waitingBytes ?? 0);

/** The progress, from 0 to 1, of the peer's update to a fragment; undefined unless it is being uploaded or validated. */
export function uploadShareOf({ channel, taking, relayed, slices }: Peer, fragment: number): number | undefined {
  if (taking.has(fragment)) return 1;
  if (relayed?.arriving?.fragment === fragment) return relayed.arriving.share;
  const { content, share } = channel.underway ?? {};
  return content?.kind === 'contribution' && content.fragment === fragment
    ? share
    : slices?.uploads.get(fragment)?.share;
}

/** A 1 MiB frame takes two minutes at 70 kbit/s. A peer that accepts nothing for longer has stopped reading. */
const STUCK_MS = 120_000;

/** Whether a peer has stopped reading, even if its heartbeats still arrive. Call it regularly. */
export function isStuck(peer: Peer, nowMs: number): boolean {
  const { bytesWritten, writableLength } = peer.wire;
  const bytes = bytesWritten - writableLength;
  if (writableLength === 0 || bytes !== peer.taken.bytes) peer.taken = { bytes, atMs: nowMs };
  return nowMs - peer.taken.atMs > STUCK_MS;
}

/** Slices fill the same link as the WebSocket, and delay its heartbeats as frames do. */
export const bytesFrom = ({ wire, slices }: Peer): number => wire.bytesRead + (slices?.receivedBytes ?? 0);

/**
 * Whether bytes have arrived since the last check. On a slow link, heartbeats queue behind a large frame, so this also
 * sends the island an unsolicited heartbeat reply.
 */
export function isReceiving(peer: Peer | undefined): boolean {
  if (peer === undefined || bytesFrom(peer) === peer.heardBytes) return false;
  peer.heardBytes = bytesFrom(peer);
  peer.channel.sendAtOnce({ kind: 'alive' });
  return true;
}
