import type { BandwidthMeter } from '../../exchange/net/bandwidth-meter.ts';
import { fragmentsIn } from '../../exchange/outer/fragments/fragments.ts';
import { Channel, type SendScheduler, type Socket } from '../../exchange/protocol/channel.ts';
import type { Packed, PartialTransfer, Reception } from '../../exchange/protocol/frame.ts';
import { InOrder } from '../../exchange/protocol/in-order.ts';
import type { LinkQuality } from '../../exchange/protocol/link-quality.ts';
import type { Manifest } from '../../exchange/protocol/manifest.ts';
import {
  type CoordinatorMessage,
  coordinatorMessageSchema,
  type IslandMessage,
  MAX_WELCOME_BYTES,
} from '../../exchange/protocol/messages.ts';
import { transferMetered } from '../../exchange/protocol/metered.ts';
import { isFinalToIsland } from '../../exchange/protocol/refusal.ts';
import { RELAY_IS_BACK } from '../../exchange/protocol/relay.ts';
import type { Incoming, SlicedUpdate } from '../core/platform.ts';
import { maxDownloadBytes } from './download-limits.ts';
import { type ExtendSocket, LINK_OVER, type SocketExtension } from './extension.ts';
import type { ConnectionEnd, Route, RouteError } from './route-search.ts';
import type { SliceSession } from './slice-session.ts';
import { type SliceRequests, SliceTransfers } from './slice-transfers.ts';

/** Interval of the liveness check. The island sends its own heartbeat on every second check. */
const POLL_MS = 1_000;
/** Timeout from the challenge to admission. It is long because many islands may be queued. */
const ADMISSION_TIMEOUT_MS = 30_000;
const CLOSE_TIMEOUT_MS = 1_000;
/** Parallel slice requests per direction, unless the route asks for more streams. */
const SLICE_CONNECTIONS = 4;
const HEARTBEAT_TIMEOUT_MS = { min: 1_000, max: 3_600_000 };

/** Platform-neutral interface to a Node or browser WebSocket. */
export interface Wire extends Socket {
  readonly isOpen: boolean;
  readonly isPaused: boolean;
  /** Byte counts exclude TLS and network overhead. Browsers count complete messages only. */
  readonly bytesRead: number;
  readonly bytesWritten: number;
  /** Fraction of packets retransmitted, if the operating system reports it. */
  readonly packetLoss?: number | undefined;
  /** Bandwidth and latency measurement, if the platform supports it. */
  readonly meter?:
    | Pick<
        BandwidthMeter,
        'arrived' | 'begins' | 'measured' | 'left' | 'look' | 'inBitsPerS' | 'outBitsPerS' | 'roundTripMs'
      >
    | undefined;
  /** HTTP requests over the same route, if the platform supports the sliced exchange. */
  readonly sliceRequests?: SliceRequests;
  /** Closes gracefully, after flushing pending data. */
  close(code: number): void;
  /** Aborts the connection or the connection attempt. `closed` is still called. */
  terminate(): void;
}

export interface WireHandlers {
  opened(): void;
  message(data: string | Uint8Array): void;
  /** Reports why the connection failed, if known. `closed` follows. */
  failed(error: RouteError): void;
  /** Reports a Retry-After header on a failed upgrade, which may come from a proxy. */
  notBefore(afterS: number): void;
  closed(code: number, reason: string): void;
}

/** @throws if the URL is invalid */
export type OpenWire = (route: Route, handlers: WireHandlers) => Wire;

export interface ConnectionOptions {
  readonly openWire: OpenWire;
  readonly route: Route;
  /** Partial downloads from earlier connections, to be resumed. */
  readonly before: readonly PartialTransfer[];
  /** Where downloads are assembled. Defaults to memory. */
  readonly sink?: Reception['sink'];
  /** Called before `sink` is asked for the downloads that follow the welcome message. */
  readonly onWelcome?: ((message: CoordinatorMessage & { readonly kind: 'welcome' }) => void) | undefined;
  readonly cachedBase?: Reception['cachedBase'] | undefined;
  readonly extend?: ExtendSocket | undefined;
  readonly slices?: SliceSession | undefined;
  /** Upload bandwidth limiter, if there is a cap. */
  readonly up?: SendScheduler | undefined;
  /** Timeout for the coordinator's first message. */
  readonly connectMs: number;
  /** Fraction of the heartbeat timeout after which a silent coordinator is considered lost. */
  readonly ofLease: number;
  /** Decides which refusals are not retried. Defaults to the rule for islands. */
  readonly isFinal?: typeof isFinalToIsland | undefined;
  /** A clock that excludes stalls of this process (`protocol/listening-clock.ts`). */
  readonly nowMs: () => number;
}

export interface ConnectionHandlers {
  /** Called before any other handler. */
  opened(): void;
  /** Receives incoming items in order. If the connection was opened, the last item is `lost`. */
  put(item: Incoming): void;
  /** Called once, last. @param fault the protocol error or local error that ended the connection, if any */
  ended(ended: ConnectionEnd, fault: unknown): void;
}

/** One WebSocket connection to the coordinator. It sends heartbeats, and closes after too long a silence. */
export class CoordinatorSocket {
  readonly #options: ConnectionOptions;
  readonly #wire: Wire;
  readonly #channel: Channel<typeof coordinatorMessageSchema, IslandMessage>;
  readonly #extension: SocketExtension | undefined;
  /** The model's tensor layout from the welcome message. It determines the size limits for downloads. */
  #manifest: Manifest | undefined;
  #slices: SliceTransfers | undefined;
  readonly #connecting: Timer;
  #heartbeat: Timer | undefined;
  #heardBytes = 0;
  #isAnswered = false;
  #greeted = false;
  /** Time of the coordinator's last message, and whether it has responded to this island's `hello`. */
  #heardMs: number;
  #hasSpoken = false;
  #joinedMs: number | null = null;
  #heartbeatTimeoutMs = ADMISSION_TIMEOUT_MS;
  #transferSinceMs: number | undefined;
  #why: string | undefined;
  #remedy: string | undefined;
  #fault: unknown;
  #isSilent = false;
  #toFirst = false;
  #retryAfterS: number | null = null;
  #routeAfterS: number | null = null;

  constructor(options: ConnectionOptions, handlers: ConnectionHandlers) {
    this.#options = options;
    this.#heardMs = options.nowMs();
    this.#wire = options.openWire(options.route, this.#handlers(handlers));
    const reception: Reception = {
      most: (content) => maxDownloadBytes(content, this.#manifest),
      ...(options.sink === undefined ? {} : { sink: options.sink }),
      ...(options.cachedBase === undefined ? {} : { cachedBase: options.cachedBase }),
    };
    this.#channel = new Channel(this.#wire, coordinatorMessageSchema, reception, options.up);
    this.#channel.resumeFrom(options.before);
    this.#extension = options.extend?.({
      send: (message) => this.send(message),
      transfer: (packed) => this.#channel.transfer(packed),
      host: new URL(options.route.url).hostname,
      mostBytes: (content) => maxDownloadBytes(content, this.#manifest),
    });
    const { connectMs } = options;
    const late = (): void => {
      if (!this.#isAnswered) this.end(`no answer within ${Math.round(connectMs / 1000)} s`);
    };
    this.#connecting = setTimeout(() => afterReading(late), connectMs);
  }

  #handlers(handlers: ConnectionHandlers): WireHandlers {
    const failed = (fault: unknown): void => {
      this.#fault ??= fault;
      this.#why ??= fault instanceof Error ? fault.message : String(fault);
      this.#closeCleanly(1008);
    };
    // Drop everything after a corrupt transfer: later items, such as the next version's delta, depend on it.
    let isMissing = false;
    const inOrder = new InOrder<Incoming | 'ended'>(
      (item) => {
        if (item === 'ended') return handlers.ended(this.#ended, this.#fault);
        if (item.kind === 'lost' || (!isMissing && this.#isForSession(item))) handlers.put(item);
      },
      (fault) => {
        isMissing = true;
        if (fault !== LINK_OVER) failed(fault);
      },
    );
    let isOpen = false;
    return {
      opened() {
        isOpen = true;
        handlers.opened();
      },
      message: (data) => {
        if (this.#why !== undefined) return;
        try {
          const items = typeof data === 'string' ? this.#onMessage(data) : this.#onFrame(data);
          for (const item of [items ?? []].flat()) inOrder.put(item);
        } catch (error) {
          failed(error);
        }
      },
      // If this side ended the connection, the first reason stands and the resulting socket error is ignored.
      failed: ({ why, remedy }) => {
        if (this.#why === undefined) this.#remedy = remedy;
        this.end(why);
      },
      notBefore: (afterS) => {
        this.#routeAfterS = afterS;
      },
      closed: (code, reason) => {
        clearTimeout(this.#connecting);
        clearInterval(this.#heartbeat);
        this.#toFirst = code === RELAY_IS_BACK;
        this.#why ??= `closed: ${code}${reason.length === 0 ? '' : ` ${reason}`}`;
        this.#extension?.close();
        this.#slices?.close();
        if (isOpen) inOrder.put({ kind: 'lost' });
        inOrder.put('ended');
      },
    };
  }

  end(why: string): void {
    this.#why ??= why;
    this.#wire.terminate();
  }

  send(message: IslandMessage): void {
    if (!this.#wire.isOpen) return;
    if (message.kind === 'hello' || message.kind === 'relay') this.#greeted = true;
    this.#channel.send(message);
  }

  async transfer(packed: Packed, from: number): Promise<void> {
    // A partial upload resumes on this connection instead of going through the extension.
    if (from === 0 && (await this.#extension?.offers(packed))) return;
    if (!this.#wire.isOpen) return;
    await transferMetered(this.#channel, this.#wire.meter, packed, from);
  }

  async upload(update: SlicedUpdate): Promise<void> {
    await this.#slices?.upload(update);
  }

  /** Measured link quality; undefined if the platform cannot measure it. */
  get link(): LinkQuality | undefined {
    const { meter, packetLoss } = this.#wire;
    if (meter === undefined) return undefined;
    return {
      upBitsPerS: meter.outBitsPerS,
      downBitsPerS: meter.inBitsPerS,
      roundTripMs: meter.roundTripMs,
      packetLoss,
    };
  }

  /** Total bytes sent and received, excluding TLS and network overhead. */
  get bytes(): number {
    return this.#wire.bytesRead + this.#wire.bytesWritten + (this.#wire.sliceRequests?.bytes ?? 0);
  }

  get beginnings(): readonly PartialTransfer[] {
    return this.#channel.beginnings;
  }

  pause(): void {
    this.#wire.pause?.();
  }

  resume(): void {
    if (this.#wire.isPaused) this.#wire.resume?.();
  }

  /** Closes gracefully, after flushing pending data. */
  close(): void {
    this.#why ??= 'closed by this side';
    this.#closeCleanly(1000);
  }

  #closeCleanly(code: number): void {
    this.#wire.close(code);
    const timer: { unref?: () => void } | number = setTimeout(() => this.#wire.terminate(), CLOSE_TIMEOUT_MS);
    // Do not keep a Node process alive. Browser timers are plain numbers.
    if (typeof timer === 'object') timer.unref?.();
  }

  get #ended(): ConnectionEnd {
    return {
      why: this.#why ?? 'closed',
      remedy: this.#remedy,
      heardMs: this.#hasSpoken ? this.#heardMs : null,
      joinedMs: this.#joinedMs,
      silent: this.#isSilent,
      toFirst: this.#toFirst,
      retryAfterS: this.#retryAfterS,
      routeAfterS: this.#routeAfterS,
    };
  }

  #onMessage(text: string): Incoming | Promise<Incoming> | (Incoming | Promise<Incoming>)[] | undefined {
    const message = this.#channel.message(text, MAX_WELCOME_BYTES);
    if (message === undefined) return undefined;
    this.#track(message);
    if (message.kind === 'welcome') {
      this.#manifest = message.manifest;
      this.#options.onWelcome?.(message);
      this.#slices ??= this.#slicesFor(message.manifest);
    }
    const sinceMs = performance.now();
    if (message.kind === 'upload-urls') return void this.#slices?.onUrls(message);
    if (message.kind === 'download-slice') return void this.#slices?.onSlice(message);
    if (message.kind === 'download-begin') {
      const { content } = message;
      const received = this.#slices
        ?.begin(message)
        .then((slices): Incoming => ({ kind: 'received', content, ...slices, sinceMs }));
      return received && this.#options.slices?.holders ? [{ kind: 'told', message }, received] : received;
    }
    const instead = this.#extension?.told(message);
    if (instead === null) return undefined;
    return instead?.then((transfer) => ({ kind: 'received', ...transfer, sinceMs })) ?? { kind: 'told', message };
  }

  #slicesFor(manifest: Manifest): SliceTransfers | undefined {
    const { slices: session, route, up } = this.#options;
    const [{ sliceElements }, requests] = [manifest, this.#wire.sliceRequests];
    if (sliceElements === undefined || session === undefined || requests === undefined) return undefined;
    return new SliceTransfers({
      requests,
      session,
      sliceElements,
      elements: fragmentsIn(manifest).map(({ elements }) => elements),
      connections: session.holders?.connections ?? Math.max(SLICE_CONNECTIONS, route.streams ?? 1),
      up,
      send: (message) => this.send(message),
      end: (why) => this.end(why),
      measured: (...transfer) => this.#wire.meter?.measured(...transfer),
    });
  }

  #track(message: CoordinatorMessage): void {
    const { nowMs } = this.#options;
    switch (message.kind) {
      case 'challenge':
        this.#isAnswered = true;
        this.#heardMs = nowMs();
        return this.#startHeartbeat();
      case 'refused':
        return;
      case 'admitted':
        this.#channel.agree(message.capabilities);
        this.#joinedMs = nowMs();
        this.#heartbeatTimeoutMs = Math.min(
          HEARTBEAT_TIMEOUT_MS.max,
          Math.max(HEARTBEAT_TIMEOUT_MS.min, 1000 * message.leaseS),
        );
        this.#markHeard();
        return this.#startHeartbeat();
      case 'standing':
        return this.#markHeard();
      default:
        if (this.#hasSpoken) this.#markHeard();
    }
  }

  #markHeard(): void {
    this.#hasSpoken = true;
    this.#heardMs = this.#options.nowMs();
  }

  /** Filters out items that the session must not see. A temporary refusal ends the connection, for a later retry. */
  #isForSession(item: Incoming): boolean {
    if (item.kind === 'received' && item.content.kind === 'piece') return false;
    if (item.kind !== 'told' || item.message.kind !== 'refused') return true;
    const { isFinal = isFinalToIsland } = this.#options;
    if (isFinal(item.message)) return true;
    const { what, retryAfterS } = item.message;
    this.#retryAfterS = retryAfterS ?? null;
    this.end(`refused: ${what}`);
    return false;
  }

  #startHeartbeat(): void {
    clearInterval(this.#heartbeat);
    let checks = 0;
    const check = (): void => this.#checkLiveness(checks++ % 2 === 0);
    this.#heartbeat = setInterval(() => afterReading(check), Math.min(POLL_MS, this.#heartbeatTimeoutMs / 8));
  }

  #checkLiveness(sendsHeartbeat: boolean): void {
    if (!this.#wire.isOpen) return;
    this.#wire.meter?.look(this.#channel.waitingBytes === 0);
    const { nowMs, ofLease } = this.#options;
    const bytesRead = this.#wire.bytesRead + (this.#wire.sliceRequests?.bytes ?? 0);
    // Incoming bytes and slices count as a heartbeat on slow links. Silence does not count while reading is paused.
    if (this.#hasSpoken && (bytesRead !== this.#heardBytes || this.#wire.isPaused)) this.#heardMs = nowMs();
    this.#heardBytes = bytesRead;
    const silentMs = nowMs() - this.#heardMs;
    if (silentMs > this.#heartbeatTimeoutMs * (this.#hasSpoken ? ofLease : 1)) {
      this.#isSilent = true;
      this.end(`silent for ${Math.round(silentMs / 1000)} s`);
    } else if (this.#isBetweenTransfers && this.#options.slices?.retry()) this.end('ended to try slices again');
    else if (sendsHeartbeat && this.#greeted) this.#channel.sendAtOnce({ kind: 'alive' });
  }

  get #isBetweenTransfers(): boolean {
    return this.#joinedMs !== null && this.#channel.underway === undefined && this.#channel.waitingBytes === 0;
  }

  #onFrame(frame: Uint8Array): Promise<Incoming> | undefined {
    this.#transferSinceMs ??= performance.now();
    const transfer = this.#channel.frame(frame);
    if (transfer === undefined) return undefined;
    this.#wire.meter?.arrived();
    const sinceMs = this.#transferSinceMs;
    this.#transferSinceMs = undefined;
    // The extension sees the download at once, because an earlier item in the queue may be waiting for it.
    return transfer.then((received) => {
      this.#extension?.received(received);
      return { kind: 'received', ...received, sinceMs };
    });
  }
}

type Timer = ReturnType<typeof setTimeout>;

/** Defers `then` until pending socket data has been read. After a local stall, timers would otherwise fire first. */
const afterReading = (then: () => void): void => {
  if (typeof setImmediate === 'function') setImmediate(then);
  else setTimeout(then, 0);
};
