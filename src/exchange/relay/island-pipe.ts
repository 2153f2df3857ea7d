import type { Socket } from 'node:net';
import type { WebSocket } from 'ws';
import { openWebSocket } from '../../island/node/transport/web-socket-wire.ts';
import type { Wire } from '../../island/transport/coordinator-socket.ts';
import type { Route } from '../../island/transport/route-search.ts';
import { HelioError } from '../../util/errors.ts';
import { BandwidthMeter } from '../net/bandwidth-meter.ts';
import { type HeldBytes, resumeOffset, withCacheTag } from '../protocol/cached-base.ts';
import { Channel, overWebSocket } from '../protocol/channel.ts';
import {
  type Content,
  encodeFrames,
  type FrameAssembler,
  type Packed,
  sharedAs,
  type Transfer,
} from '../protocol/frame.ts';
import { InOrder } from '../protocol/in-order.ts';
import {
  type CoordinatorMessage,
  type IslandMessage,
  islandMessageSchema,
  MAX_MESSAGE_BYTES,
} from '../protocol/messages.ts';
import { transferMetered } from '../protocol/metered.ts';
import { refusal } from '../protocol/refusal.ts';
import { LINK_REPORT_INTERVAL_MS, type RelayedLink } from '../protocol/relay.ts';
import type { PayloadCache } from './payload-cache.ts';
import type { Region } from './region.ts';
import type { RegionAverager, RegionMember } from './regional-averaging.ts';

/**
 * Reports an island's bandwidth to the coordinator. A fast link is reported only once, to show that the relay supports
 * reports, because they use the uplink that the relay is meant to relieve.
 */
export class LinkReports {
  readonly #meter: BandwidthMeter;
  #wasSending = false;
  #wasSlow = false;
  /** The last report sent, as JSON. */
  #lastReport: string | undefined;

  constructor(meter: BandwidthMeter) {
    this.#meter = meter;
  }

  /**
   * Call every {@link LINK_REPORT_INTERVAL_MS}. Returns undefined if no report is needed.
   * @param underway the island's upload in progress
   */
  next(underway: FrameAssembler['underway']): RelayedLink | undefined {
    const { inBitsPerS, outBitsPerS, receivingMs } = this.#meter;
    const { content, share = 0 } = underway ?? {};
    const isSending = content?.kind === 'contribution';
    const report = {
      upBitsPerS: inBitsPerS && Math.ceil(inBitsPerS),
      downBitsPerS: outBitsPerS && Math.ceil(outBitsPerS),
      receivingMs: receivingMs < LINK_REPORT_INTERVAL_MS ? 0 : Math.round(receivingMs),
      arriving: isSending && this.#wasSending ? { fragment: content.fragment, share } : null,
    };
    this.#wasSending = isSending;
    this.#wasSlow ||= report.receivingMs > 0 || report.arriving !== null;
    const text = JSON.stringify(report);
    if (this.#lastReport !== undefined && (!this.#wasSlow || text === this.#lastReport)) return undefined;
    this.#lastReport = text;
    return report;
  }
}

/** Limit on data queued for a slow island: this multiple of the model size, plus a fixed number of bytes. */
const MODELS_BEHIND = 4;
const BYTES_BEHIND = 64 * 2 ** 20;
/** An island sends no heartbeats during a large upload, so the relay sends them on its behalf. */
const HEARTBEAT_MS = 1_000;
const CLOSE_MS = 2_000;

export interface PipeOptions {
  readonly socket: WebSocket;
  readonly wire: Socket;
  readonly route: Route;
  readonly token: string;
  readonly region: Region;
  readonly shelf: PayloadCache;
  /** How often per round the relay's islands average their models. With 1, only the coordinator merges. */
  readonly merges: number;
  readonly averages: RegionAverager;
  readonly admitted: () => void;
  /** Called with the island's data access token. */
  readonly offered: (token: string) => void;
}

type Message = { readonly kind?: unknown } & Readonly<Record<string, unknown>>;

/** Proxies one island's connection to the coordinator. Forwards messages, and caches or aggregates tensors. */
export class IslandPipe implements RegionMember {
  readonly #options: PipeOptions;
  readonly #channel: Channel<typeof islandMessageSchema, CoordinatorMessage>;
  readonly #coordinator: Wire;
  readonly #toIsland = new InOrder<() => void>(
    (send) => send(),
    (error) => this.close(1011, String(error)),
  );
  /** Fragments for which the coordinator has requested an update that the island has not uploaded yet. */
  readonly #pulled = new Set<number>();
  readonly #reports: LinkReports;
  readonly #meter: BandwidthMeter;
  readonly #maxQueuedBytes: number;
  #name = '';
  #heardBytes = 0;
  #isAdmitted = false;
  /** Whether the island supports regional averaging. */
  #isRegional = false;
  isTraining = false;
  /** Payloads that the island has partially downloaded. */
  #partialDownloads: readonly HeldBytes[] = [];

  constructor(options: PipeOptions) {
    this.#options = options;
    const { socket, wire, route, token, region } = options;
    this.#maxQueuedBytes = BYTES_BEHIND + MODELS_BEHIND * region.mostBytes.reduce((sum, bytes) => sum + bytes, 0);
    this.#channel = new Channel(overWebSocket(socket), islandMessageSchema, {
      most: (content) =>
        content.kind === 'contribution' || content.kind === 'regional' ? (region.mostBytes[content.fragment] ?? 0) : 0,
      keeps: (content) =>
        content.kind === 'contribution'
          ? this.#pulled.has(content.fragment)
          : content.kind === 'regional' &&
            content.part < options.merges &&
            content.version <= region.version(content.fragment),
    });
    this.#coordinator = openWebSocket(route, {
      opened: () => this.#coordinator.send(JSON.stringify({ kind: 'through', token } satisfies IslandMessage)),
      message: (data) =>
        typeof data === 'string' ? this.#fromCoordinator(data) : this.close(1011, 'unexpected binary frame'),
      failed: ({ why }) => this.close(1013, why),
      notBefore: () => {},
      closed: (code, reason) => this.#toIsland.put(() => this.close(forwardableCode(code), reason)),
    });
    socket.on('message', (data: Buffer, isBinary) => {
      try {
        if (isBinary) this.#frame(data);
        else this.#fromIsland(data.toString());
      } catch (error) {
        this.#refuse(error);
      }
    });
    socket.on('error', () => socket.terminate());
    this.#meter = new BandwidthMeter(socket, wire, () => performance.now());
    this.#reports = new LinkReports(this.#meter);
    const timers = [
      setInterval(() => this.#sendHeartbeat(wire.bytesRead), HEARTBEAT_MS).unref(),
      setInterval(() => this.#reportLink(), LINK_REPORT_INTERVAL_MS).unref(),
    ];
    socket.once('close', () => {
      for (const timer of timers) clearInterval(timer);
      this.#coordinator.terminate();
    });
  }

  close(code: number, reason: string): void {
    const { socket } = this.#options;
    // A close reason is limited to 123 bytes (RFC 6455, section 5.5).
    socket.close(code, Buffer.from(reason).subarray(0, 120).toString().replace(/�+$/, ''));
    setTimeout(() => socket.terminate(), CLOSE_MS).unref();
  }

  #sendHeartbeat(bytesRead: number): void {
    if (bytesRead !== this.#heardBytes && this.#isAdmitted && this.#coordinator.isOpen)
      this.#coordinator.send('{"kind":"alive"}');
    this.#heardBytes = bytesRead;
  }

  #reportLink(): void {
    if (!this.#isAdmitted || !this.#coordinator.isOpen) return;
    this.#meter.look(this.#channel.waitingBytes === 0);
    const report = this.#reports.next(this.#channel.underway);
    if (report !== undefined)
      this.#coordinator.send(JSON.stringify({ kind: 'relayed-link', ...report } satisfies IslandMessage));
  }

  #fromCoordinator(text: string): void {
    const message = JSON.parse(text) as CoordinatorMessage;
    const send = (): void => this.#channel.send(message);
    switch (message.kind) {
      // Heartbeats bypass the ordered queue.
      case 'alive':
        return this.#channel.sendAtOnce(message);
      case 'payload':
        return this.#payload(message.content, message.hash);
      case 'admitted':
        this.#isAdmitted = true;
        this.#options.admitted();
        break;
      case 'welcome':
        if (message.data.kind === 'delivered') this.#options.offered(message.data.token);
        this.#toIsland.put(send);
        this.#reportLink();
        return this.#joinRegion();
      case 'start':
      case 'wait':
      case 'paused':
        this.isTraining = message.kind === 'start';
        break;
      case 'pull':
        this.#pulled.add(message.fragment);
        break;
      default:
        break;
    }
    this.#toIsland.put(send);
  }

  #joinRegion(): void {
    const { merges, averages, socket } = this.#options;
    if (merges === 1 || !this.#isRegional) return;
    this.#toIsland.put(() => this.#channel.send({ kind: 'region', merges }));
    socket.once('close', averages.join(this));
  }

  send(average: Packed): void {
    this.#channel.transfer(average).catch((error: unknown) => this.close(1011, String(error)));
  }

  #payload(content: Content, hash: string): void {
    const { socket, shelf } = this.#options;
    const packed = shelf.get(content, hash).then(withCacheTag);
    this.#toIsland.put(
      packed.then((ready) => () => {
        if (this.#channel.waitingBytes > this.#maxQueuedBytes) return socket.terminate();
        const { from, rest } = resumeOffset(this.#partialDownloads, ready);
        this.#partialDownloads = rest;
        transferMetered(this.#channel, this.#meter, sharedAs(ready, content), from).catch((error: unknown) =>
          this.close(1011, String(error)),
        );
      }),
    );
  }

  #fromIsland(text: string): void {
    if (text.length > MAX_MESSAGE_BYTES)
      throw new HelioError(
        'HELIO-4004',
        `A message of ${text.length} bytes exceeds the size limit.`,
        'Send tensors as binary frames.',
      );
    const message = parsed(text);
    switch (message.kind) {
      case 'relay':
        throw new HelioError(
          'HELIO-4013',
          'This address is a relay. Relays cannot be chained and must connect directly to the coordinator.',
          "Start the relay with the host's link, not with another relay's link.",
        );
      case 'through':
      case 'handed-in':
      case 'relayed-link':
      case 'unsummed':
        throw new HelioError(
          'HELIO-4004',
          `An island sent a ${message.kind} message.`,
          'Only relays may send this message.',
        );
      case 'hello':
        if (typeof message.island === 'string') this.#name = message.island;
        this.#isRegional = Array.isArray(message.capabilities) && message.capabilities.includes('regional');
        break;
      case 'standing':
        if (message.state === 'away') this.isTraining = false;
        break;
      case 'resume':
        this.#partialDownloads = (message as IslandMessage & { readonly kind: 'resume' }).beginnings ?? [];
        break;
      default:
        break;
    }
    if (this.#coordinator.isOpen) this.#coordinator.send(text);
  }

  #frame(data: Buffer): void {
    const transfer = this.#channel.frame(data);
    if (transfer === undefined) return;
    this.#meter.arrived();
    transfer.then((whole) => this.#acceptUpdate(whole)).catch((error: unknown) => this.#refuse(error));
  }

  /**
   * Stores an update and notifies the coordinator. An invalid update is forwarded unchanged, so that the coordinator
   * records the protocol violation.
   */
  #acceptUpdate({ content, payload, hash }: Transfer): void {
    if (content.kind === 'regional') return this.#options.averages.take(this, content, payload);
    if (content.kind !== 'contribution' || !this.#coordinator.isOpen) return;
    this.#pulled.delete(content.fragment);
    const { kind: _, form, ...update } = content;
    let length: number;
    try {
      if (form === 'masked')
        throw new HelioError('HELIO-4004', 'The update is masked.', 'Relays do not accept masked updates.');
      length = this.#options.region.keep(this.#name, content, payload, hash);
    } catch (error) {
      if (!(error instanceof HelioError)) throw error;
      for (const frame of encodeFrames({ content, payload, hash })) this.#coordinator.sendFrame(frame, () => {});
      return;
    }
    const message: IslandMessage = { kind: 'handed-in', ...update, form, hash, length };
    this.#coordinator.send(JSON.stringify(message));
  }

  #refuse(error: unknown): void {
    const reported =
      error instanceof HelioError ? error : new HelioError('HELIO-4013', `The relay failed: ${error}`, 'Reconnect.');
    this.#channel.send(refusal(reported));
    this.close(1008, reported.code);
  }
}

function parsed(text: string): Message {
  try {
    return (JSON.parse(text) ?? {}) as Message;
  } catch {
    throw new HelioError('HELIO-4004', 'A message is not valid JSON.', 'The island reconnects automatically.');
  }
}

/** Replaces close codes that must not be sent (RFC 6455, section 7.4.1) with 1013. */
const forwardableCode = (code: number): number => (code === 1000 || (code > 1006 && code !== 1015) ? code : 1013);
