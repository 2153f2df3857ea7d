import { BandwidthMeter } from '../../exchange/net/bandwidth-meter.ts';
import { type Traffic, TrafficCounter } from '../../exchange/net/traffic-counter.ts';
import type { PartialTransfer } from '../../exchange/protocol/frame.ts';
import type { LinkQuality } from '../../exchange/protocol/link-quality.ts';
import { refusal } from '../../exchange/protocol/refusal.ts';
import type { Reason } from '../../exchange/protocol/status.ts';
import { HelioError } from '../../util/errors.ts';
import type { ControlMessage, Event } from '../core/events.ts';
import { HeartbeatMonitor, timeoutReason } from '../core/membership/heartbeats.ts';
import { relaySumName } from '../core/merge/weights.ts';
import { type Delivery, deliveryOver, mergeBytesOf } from '../core/schedule/download-time.ts';
import type { ServerOptions } from './options.ts';
import {
  bytesFrom,
  isReceiving,
  isStuck,
  type Machine,
  type Peer,
  trafficOn,
  uploadShareOf,
  waitingBytesOf,
} from './peer.ts';

/** Total memory for partial uploads, one per island. The oldest are dropped first. */
const MAX_BYTES = 256 * 2 ** 20;

/** Keeps partial uploads from broken connections, so that islands can resume them. */
export class InterruptedTransfers {
  readonly #byIsland = new Map<string, PartialTransfer>();
  #bytes = 0;

  /** Stores an island's partial upload, if there is room. */
  keep(island: string, beginnings: readonly PartialTransfer[]): void {
    this.take(island);
    const broken = beginnings.findLast(({ payload, received }) => received < payload.length);
    if (broken === undefined || broken.payload.length > MAX_BYTES) return;
    this.#byIsland.set(island, broken);
    this.#bytes += broken.payload.length;
    for (const oldest of this.#byIsland.keys()) {
      if (this.#bytes <= MAX_BYTES) return;
      this.take(oldest);
    }
  }

  /** Removes and returns an island's partial upload. */
  take(island: string): readonly PartialTransfer[] {
    const broken = this.#byIsland.get(island);
    if (broken === undefined) return [];
    this.#byIsland.delete(island);
    this.#bytes -= broken.payload.length;
    return [broken];
  }
}

/** A replaced process returns within this time, which allows for a long step. */
const DUPLICATE_WINDOW_MS = 600_000;

export interface PeersContext {
  /** Whether the run knows this name. Nothing is stored for unknown names, since any client can invent them. */
  readonly isIsland: (name: string) => boolean;
  /** Called when an island's connection ends. */
  readonly left: (island: string, reason: string, because: Reason) => void;
  /** Relay connections, whose traffic also counts. */
  readonly relays: () => ReadonlyMap<string, Peer>;
}

/** Each island's current connection, and what outlasts it: traffic totals, hardware and partial uploads. */
export class Peers {
  readonly #peers = new Map<string, Peer>();
  readonly #traffic: TrafficCounter;
  readonly #machines: Machines;
  readonly #interrupted = new InterruptedTransfers();
  readonly #heartbeats: HeartbeatMonitor;
  readonly #nowMs: () => number;
  readonly #context: PeersContext;
  readonly #mergeBytes: number;
  /** When each connection replaced an open one of its island. */
  readonly #replacedAtMs = new WeakMap<Peer, number>();
  #hellos = 0;

  constructor(options: ServerOptions, context: PeersContext) {
    const { settings, aggregation, earlierTraffic, earlierOthers, earlierMachines, nowMs } = options;
    this.#traffic = new TrafficCounter(
      (name) => {
        const peer = this.#peers.get(name) ?? context.relays().get(name);
        return peer === undefined ? undefined : trafficOn(peer);
      },
      () => [...this.#peers.keys(), ...context.relays().keys()],
      context.isIsland,
      earlierTraffic,
      earlierOthers,
    );
    this.#machines = new Machines(earlierMachines, context.isIsland);
    this.#mergeBytes = mergeBytesOf(settings.outer, aggregation.fragments);
    this.#heartbeats = new HeartbeatMonitor(settings.leaseMs);
    this.#nowMs = nowMs;
    this.#context = context;
  }

  of(island: string): Peer | undefined {
    return this.#peers.get(island);
  }

  /** Whether `peer` is still its island's current connection, and has not been replaced by a newer one. */
  isThere(peer: Peer): boolean {
    return peer.name !== undefined && this.#peers.get(peer.name) === peer;
  }

  get islands(): Iterable<string> {
    return this.#peers.keys();
  }

  get newest(): number {
    return this.#hellos;
  }

  get traffic(): Pick<TrafficCounter, 'of' | 'all' | 'byIsland' | 'others'> {
    return this.#traffic;
  }

  /** Link quality of the connected islands; up and down are from the island's point of view. */
  get links(): ReadonlyMap<string, LinkQuality> {
    const links = new Map<string, LinkQuality>();
    for (const [island, { link, relayed }] of this.#peers)
      if (link !== undefined)
        links.set(island, {
          upBitsPerS: relayed?.upBitsPerS ?? link.inBitsPerS,
          downBitsPerS: relayed?.downBitsPerS ?? link.outBitsPerS,
          roundTripMs: link.roundTripMs,
        });
    return links;
  }

  /** Saves a relay's traffic before its connection is dropped. */
  relayEnds(name: string): void {
    this.#traffic.keep(name);
  }

  trafficOf(island: string): Traffic {
    return this.#traffic.of(island);
  }

  get machines(): ReadonlyMap<string, Machine> {
    return this.#machines.with(this.#peers.values());
  }

  /** The progress of each update to a fragment that is being encoded, uploaded or validated. */
  arriving(fragment: number): (Event & { readonly kind: 'arriving' })['shares'] {
    return [...this.#peers].flatMap(([island, peer]) => {
      const [share, atMs] = [uploadShareOf(peer, fragment), peer.encodingAtMs?.get(fragment)];
      if (atMs !== undefined) return [{ island, share: share ?? 0, encodingAgoMs: this.#nowMs() - atMs }];
      return share === undefined ? [] : [{ island, share }];
    });
  }

  /** Islands that are uploading an update, with their connections. */
  get sending(): readonly (readonly [string, Peer])[] {
    return [...this.#peers].filter(
      ([, { channel, slices }]) => channel.underway?.content.kind === 'contribution' || (slices?.uploads.size ?? 0) > 0,
    );
  }

  /** Each island's download timing, including the hop to its relay. */
  get deliveries(): readonly Delivery[] {
    const relays = this.#context.relays();
    return [...this.#peers].flatMap(([island, { link, relay, relayed, stage, slices }]) => {
      if (link === undefined || stage !== 'joined') return [];
      const receivingMs = Math.max(link.receivingMs, slices?.receivingMs(this.#nowMs()) ?? 0);
      if (relay === undefined)
        return [deliveryOver(island, [{ receivingMs, outBitsPerS: link.outBitsPerS }], this.#mergeBytes)];
      const last = { receivingMs: relayed?.receivingMs ?? 0, outBitsPerS: relayed?.downBitsPerS ?? null };
      return [deliveryOver(island, [relays.get(relaySumName(relay))?.link ?? link, last], this.#mergeBytes)];
    });
  }

  get isAnySending(): boolean {
    for (const peer of this.#peers.values()) if (waitingBytesOf(peer) > 0) return true;
    return false;
  }

  /** Sends a message to every joined island. */
  tell(message: ControlMessage): void {
    for (const { stage, channel } of this.#peers.values()) if (stage === 'joined') channel.send(message);
  }

  /** Registers an admitted island, replacing any connection under the same name. */
  arrives(peer: Peer, name: string, heartbeatTimeoutMs: number): void {
    const before = this.#peers.get(name);
    if (before !== undefined) this.#replace(before, peer);
    peer.channel.resumeFrom(this.#interrupted.take(name));
    peer.number = ++this.#hellos;
    peer.link = new BandwidthMeter(peer.socket, peer.wire, this.#nowMs);
    peer.link.look(true);
    this.#peers.set(name, peer);
    this.#heartbeats.seen(name, this.#nowMs(), heartbeatTimeoutMs);
  }

  /**
   * Two processes with one key would replace each other forever. So a connection that has just replaced another, and is
   * replaced in turn, is refused. An island that only reconnects has abandoned that connection, and never reads this.
   */
  #replace(before: Peer, peer: Peer): void {
    this.forget(before, 'the island reconnected', 'connected-again');
    const sinceMs = this.#replacedAtMs.get(before);
    if (sinceMs === undefined || this.#nowMs() - sinceMs > DUPLICATE_WINDOW_MS) {
      this.#replacedAtMs.set(peer, this.#nowMs());
      return before.socket.terminate();
    }
    const what = `Another process is connected as ${before.name} with the same key, so a state folder was probably copied.`;
    const remedy = 'On this machine, join with another --name and an empty --state folder.';
    before.stage = 'refused';
    before.channel.send(refusal(new HelioError('HELIO-4003', what, remedy)));
    before.socket.close(1008, 'duplicate island');
  }

  heard(peer: Peer, island: string): void {
    peer.heardBytes = bytesFrom(peer);
    this.#heartbeats.seen(island, this.#nowMs());
  }

  /** Drops an island's connection. Does nothing if the connection was already replaced. */
  forget(peer: Peer, reason: string, because: Reason): void {
    if (peer.name === undefined || !this.isThere(peer)) return;
    this.#traffic.keep(peer.name);
    this.#machines.keep(peer);
    this.#interrupted.keep(peer.name, peer.channel.beginnings);
    this.#peers.delete(peer.name);
    this.#heartbeats.end(peer.name);
    this.#context.left(peer.name, reason, because);
  }

  /** Disconnects islands that have stopped reading, or whose heartbeat has timed out. */
  expire(): void {
    const nowMs = this.#nowMs();
    for (const peer of this.#peers.values()) {
      peer.link?.look(peer.channel.waitingBytes === 0);
      if (!isStuck(peer, nowMs)) continue;
      this.forget(peer, 'it stopped reading from its connection', 'connection-lost');
      peer.socket.terminate();
    }
    const isHeard = (island: string): boolean => isReceiving(this.#peers.get(island));
    for (const { island, silentMs } of this.#heartbeats.expire(nowMs, isHeard)) {
      const peer = this.#peers.get(island);
      if (peer !== undefined) this.forget(peer, timeoutReason(silentMs), 'lease-expired');
      peer?.socket.close(1008, 'lease expired');
    }
  }
}

/** The last known hardware of each island. */
export class Machines {
  readonly #gone: Map<string, Machine>;
  readonly #isIsland: (name: string) => boolean;

  /** @param isIsland whether the run knows this name; unknown names are not stored, since any client can invent them */
  constructor(earlier: ReadonlyMap<string, Machine> | undefined, isIsland: (name: string) => boolean) {
    this.#gone = new Map(earlier);
    this.#isIsland = isIsland;
  }

  /** Saves a peer's hardware before its connection is dropped. */
  keep({ name, machine }: Peer): void {
    if (name !== undefined && machine !== undefined && this.#isIsland(name)) this.#gone.set(name, machine);
  }

  with(peers: Iterable<Peer>): ReadonlyMap<string, Machine> {
    const all = new Machines(this.#gone, this.#isIsland);
    for (const peer of peers) all.keep(peer);
    return all.#gone;
  }
}
