import { LinkMeter } from '../../net/bandwidth-meter.ts';
import { type Traffic, TrafficCounter } from '../../net/traffic-counter.ts';
import type { LinkQuality } from '../../protocol/link-quality.ts';
import type { Reason } from '../../protocol/standing.ts';
import type { Word } from '../events.ts';
import { Leases, silence } from '../leases.ts';
import { regionName } from '../relay-aggregation.ts';
import { type Delivery, deliveryOver, mergeBytesOf } from '../slow-downlinks.ts';
import { InterruptedTransfers } from './interrupted-transfers.ts';
import { Machines } from './machines.ts';
import type { ServerOptions } from './options.ts';
import { isReceiving, isStuck, type Machine, type Peer, trafficOn } from './peer.ts';

export interface PeersContext {
  /** Whether the run knows an island of this name: others cost nothing to invent. */
  readonly isIsland: (name: string) => boolean;
  /** An island is there no more. */
  readonly left: (island: string, reason: string, because: Reason) => void;
  /** Connections of relays, whose bytes count as well. */
  readonly relays: () => ReadonlyMap<string, Peer>;
}

/** The connections of a run's islands, one for each, and what is kept of those that ended: bytes, machines, transfers that may go on. */
export class Peers {
  readonly #peers = new Map<string, Peer>();
  readonly #traffic: TrafficCounter;
  readonly #machines: Machines;
  readonly #interrupted = new InterruptedTransfers();
  readonly #leases: Leases;
  readonly #nowMs: () => number;
  readonly #context: PeersContext;
  readonly #mergeBytes: number;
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
    this.#leases = new Leases(settings.leaseMs);
    this.#nowMs = nowMs;
    this.#context = context;
  }

  of(island: string): Peer | undefined {
    return this.#peers.get(island);
  }

  /** Whether it is its island's connection, and was not replaced. */
  isThere(peer: Peer): boolean {
    return peer.name !== undefined && this.#peers.get(peer.name) === peer;
  }

  get islands(): Iterable<string> {
    return this.#peers.keys();
  }

  /** Number of the newest connection that was let in. */
  get newest(): number {
    return this.#hellos;
  }

  get traffic(): Pick<TrafficCounter, 'of' | 'all' | 'byIsland' | 'others'> {
    return this.#traffic;
  }

  /** What the links of those that are connected carry, from the islands' side. */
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

  /** A relay's connection is about to be forgotten. */
  relayEnds(name: string): void {
    this.#traffic.keep(name);
  }

  trafficOf(island: string): Traffic {
    return this.#traffic.of(island);
  }

  /** What each island computes with, or computed with when it was last there. */
  get machines(): ReadonlyMap<string, Machine> {
    return this.#machines.with(this.#peers.values());
  }

  /** How much has come of each contribution to a fragment that is being sent, or looked at. */
  arriving(fragment: number): readonly { readonly island: string; readonly share: number }[] {
    return [...this.#peers].flatMap(([island, { channel, taking, relayed }]) => {
      if (taking.has(fragment)) return [{ island, share: 1 }];
      if (relayed?.arriving?.fragment === fragment) return [{ island, share: relayed.arriving.share }];
      const { content, share } = channel.underway ?? {};
      return content?.kind === 'contribution' && content.fragment === fragment ? [{ island, share: share! }] : [];
    });
  }

  /** Islands whose contribution is arriving, with their connections. */
  get sending(): readonly (readonly [string, Peer])[] {
    return [...this.#peers].filter(([, { channel }]) => channel.underway?.content.kind === 'contribution');
  }

  /** How islands receive what is merged; those behind a relay have it from there. */
  get deliveries(): readonly Delivery[] {
    const relays = this.#context.relays();
    return [...this.#peers].flatMap(([island, { link, relay, relayed, stage }]) => {
      if (link === undefined || stage !== 'joined') return [];
      if (relay === undefined) return [deliveryOver(island, [link], this.#mergeBytes)];
      const last = { receivingMs: relayed?.receivingMs ?? 0, outBitsPerS: relayed?.downBitsPerS ?? null };
      return [deliveryOver(island, [relays.get(regionName(relay))?.link ?? link, last], this.#mergeBytes)];
    });
  }

  /** Whether tensors wait for their way out. */
  get isAnySending(): boolean {
    for (const { channel } of this.#peers.values()) if (channel.waitingBytes > 0) return true;
    return false;
  }

  /** Tells every island that takes part. */
  tell(message: Word): void {
    for (const { stage, channel } of this.#peers.values()) if (stage === 'joined') channel.send(message);
  }

  /** Its island was let in. An earlier connection under the same name is replaced. */
  arrives(peer: Peer, name: string, leaseMs: number): void {
    const before = this.#peers.get(name);
    if (before !== undefined) {
      this.forget(before, 'the island connected anew', 'connected-again');
      before.socket.terminate();
    }
    peer.channel.resumeFrom(this.#interrupted.take(name));
    peer.number = ++this.#hellos;
    peer.link = new LinkMeter(peer.socket, peer.wire, this.#nowMs);
    peer.link.look(true);
    this.#peers.set(name, peer);
    this.#leases.seen(name, this.#nowMs(), leaseMs);
  }

  /** A sign of life. */
  heard(peer: Peer, island: string): void {
    peer.heardBytes = peer.wire.bytesRead;
    this.#leases.seen(island, this.#nowMs());
  }

  /** A connection that was replaced is nobody's: nothing is forgotten with it. */
  forget(peer: Peer, reason: string, because: Reason): void {
    if (peer.name === undefined || !this.isThere(peer)) return;
    this.#traffic.keep(peer.name);
    this.#machines.keep(peer);
    this.#interrupted.keep(peer.name, peer.channel.beginnings);
    this.#peers.delete(peer.name);
    this.#leases.end(peer.name);
    this.#context.left(peer.name, reason, because);
  }

  /** Whoever was silent for too long is gone, connected or not. */
  expire(): void {
    const nowMs = this.#nowMs();
    for (const peer of this.#peers.values()) {
      peer.link?.look(peer.channel.waitingBytes === 0);
      if (!isStuck(peer, nowMs)) continue;
      this.forget(peer, 'it did not take what it was sent', 'connection-lost');
      peer.socket.terminate();
    }
    const isHeard = (island: string): boolean => isReceiving(this.#peers.get(island));
    for (const { island, silentMs } of this.#leases.expire(nowMs, isHeard)) {
      const peer = this.#peers.get(island);
      if (peer !== undefined) this.forget(peer, silence(silentMs), 'lease-expired');
      peer?.socket.close(1008, 'lease expired');
    }
  }
}
