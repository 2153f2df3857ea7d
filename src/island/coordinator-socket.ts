import type { LinkMeter } from '../net/bandwidth-meter.ts';
import { Channel, type Socket, type Turns } from '../protocol/channel.ts';
import type { Beginning, Packed, Reception } from '../protocol/frame.ts';
import { InOrder } from '../protocol/in-order.ts';
import type { LinkQuality } from '../protocol/link-quality.ts';
import type { Manifest } from '../protocol/manifest.ts';
import {
  type CoordinatorMessage,
  coordinatorMessageSchema,
  type IslandMessage,
  MAX_WELCOME_BYTES,
} from '../protocol/messages.ts';
import { transferMetered } from '../protocol/metered.ts';
import { isFinalToIsland } from '../protocol/refusal.ts';
import { RELAY_IS_BACK } from '../protocol/relay.ts';
import type { DirectExchange } from './direct-exchange.ts';
import { DirectLink, LINK_OVER } from './direct-link.ts';
import type { Incoming } from './host.ts';
import { mostBytesOf } from './payload-bounds.ts';
import type { Ended, Route, RouteError } from './route-search.ts';

/** How often the island checks for signs of life; every second time it sends its own heartbeat. */
const LOOK_MS = 1_000;
/** From the challenge to the answer whether this island may join: many others may be waiting. */
const ADMISSION_MS = 30_000;
/** The other side's time to close as well. */
const GOODBYE_MS = 1_000;
const LEASE_MS = { least: 1_000, most: 3_600_000 };

/** What a host gives: a WebSocket of Node or of a browser. */
export interface Wire extends Socket {
  readonly isOpen: boolean;
  readonly isPaused: boolean;
  /** Without what TLS and the network add; of messages that came whole, where nothing else can be seen. */
  readonly bytesRead: number;
  readonly bytesWritten: number;
  /** Share of its packets that were sent again, where the system tells. */
  readonly packetLoss?: number | undefined;
  /** What it carries, where the host can measure that. */
  readonly meter?:
    | Pick<LinkMeter, 'arrived' | 'begins' | 'left' | 'look' | 'inBitsPerS' | 'outBitsPerS' | 'roundTripMs'>
    | undefined;
  /** Closes cleanly: what was sent before still arrives. */
  close(code: number): void;
  /** Ends it at once, or the try to open it; `closed` is called all the same. */
  terminate(): void;
}

export interface WireHandlers {
  opened(): void;
  message(data: string | Uint8Array): void;
  /** Why there is no connection (any more), where that is known; `closed` follows. */
  failed(error: RouteError): void;
  /** What answered instead, a proxy perhaps, asks not to be asked again for so long. */
  notBefore(afterS: number): void;
  closed(code: number, reason: string): void;
}

/** @throws what the address is no address of */
export type OpenWire = (route: Route, handlers: WireHandlers) => Wire;

export interface ConnectionOptions {
  readonly openWire: OpenWire;
  readonly route: Route;
  /** What came of transfers on earlier connections: they go on. */
  readonly before: readonly Beginning[];
  /** Where what comes is put together; in memory when left out. */
  readonly sink?: Reception['sink'];
  /** Where the island can exchange with others directly. */
  readonly direct?: DirectExchange | undefined;
  /** Of a link with a cap: when pieces may leave. */
  readonly up?: Turns | undefined;
  /** How long the route may take until the coordinator's first message. */
  readonly connectMs: number;
  /** Share of the lease after which a silent coordinator is given up. */
  readonly ofLease: number;
  /** Which refusals are the last word; as for an island when left out. */
  readonly isFinal?: typeof isFinalToIsland | undefined;
  /** A clock that counts what could be heard (`protocol/listening-clock.ts`). */
  readonly nowMs: () => number;
}

export interface ConnectionHandlers {
  /** Called before anything else comes. */
  opened(): void;
  /** Takes what comes, in order; where it was opened, last of all `lost`. */
  put(item: Incoming): void;
  /** Called once, after all else. @param fault what the coordinator did that makes no sense, or what broke on this side */
  ended(ended: Ended, fault: unknown): void;
}

/** One WebSocket to the coordinator, from the attempt to open it. It sends heartbeats, and closes when the coordinator is silent for too long. */
export class CoordinatorSocket {
  readonly #options: ConnectionOptions;
  readonly #wire: Wire;
  readonly #channel: Channel<typeof coordinatorMessageSchema, IslandMessage>;
  readonly #link: DirectLink | undefined;
  /** Of the welcome: how much may come follows from it. */
  #manifest: Manifest | undefined;
  readonly #connecting: Timer;
  #heartbeat: Timer | undefined;
  #heardBytes = 0;
  #isAnswered = false;
  #greeted = false;
  /** When it was last heard; whether it has said anything about this island. */
  #heardMs: number;
  #hasSpoken = false;
  #joinedMs: number | null = null;
  #leaseMs = ADMISSION_MS;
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
      most: (content) => mostBytesOf(content, this.#manifest),
      ...(options.sink === undefined ? {} : { sink: options.sink }),
    };
    this.#channel = new Channel(this.#wire, coordinatorMessageSchema, reception, options.up);
    this.#channel.resumeFrom(options.before);
    if (options.direct !== undefined)
      this.#link = new DirectLink(options.direct, {
        send: (message) => this.send(message),
        transfer: (packed) => this.#channel.transfer(packed),
        host: new URL(options.route.url).hostname,
        mostBytes: (content) => mostBytesOf(content, this.#manifest),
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
    // What comes after a transfer that was damaged is for whoever has it: an update of the next version, say.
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
          const item = typeof data === 'string' ? this.#told(data) : this.#transferred(data);
          if (item !== undefined) inOrder.put(item);
        } catch (error) {
          failed(error);
        }
      },
      // A connection that this side ended says its own error of that.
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
        this.#link?.close();
        if (isOpen) inOrder.put({ kind: 'lost' });
        inOrder.put('ended');
      },
    };
  }

  /** Ends the connection at once, or the try to open one. */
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
    // What has come in part is gone on with.
    if (from === 0 && (await this.#link?.offers(packed))) return;
    if (!this.#wire.isOpen) return;
    await transferMetered(this.#channel, this.#wire.meter, packed, from);
  }

  /** Undefined where nobody measures it. */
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

  /** Sent and received so far, without what TLS and the network add. */
  get bytes(): number {
    return this.#wire.bytesRead + this.#wire.bytesWritten;
  }

  get beginnings(): readonly Beginning[] {
    return this.#channel.beginnings;
  }

  pause(): void {
    this.#wire.pause?.();
  }

  resume(): void {
    if (this.#wire.isPaused) this.#wire.resume?.();
  }

  /** Closes cleanly: what was sent before still arrives. */
  close(): void {
    this.#why ??= 'closed by this side';
    this.#closeCleanly(1000);
  }

  #closeCleanly(code: number): void {
    this.#wire.close(code);
    const timer: { unref?: () => void } | number = setTimeout(() => this.#wire.terminate(), GOODBYE_MS);
    // A process may end before; a browser's timers are numbers.
    if (typeof timer === 'object') timer.unref?.();
  }

  get #ended(): Ended {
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

  #told(text: string): Incoming | Promise<Incoming> | undefined {
    const message = this.#channel.message(text, MAX_WELCOME_BYTES);
    if (message === undefined) return undefined;
    this.#hear(message);
    if (message.kind === 'welcome') this.#manifest = message.manifest;
    const sinceMs = performance.now();
    const instead = this.#link?.told(message);
    if (instead === null) return undefined;
    return instead?.then((transfer) => ({ kind: 'received', ...transfer, sinceMs })) ?? { kind: 'told', message };
  }

  #hear(message: CoordinatorMessage): void {
    const { nowMs } = this.#options;
    switch (message.kind) {
      case 'challenge':
        this.#isAnswered = true;
        this.#heardMs = nowMs();
        return this.#listen();
      case 'refused':
        return;
      case 'admitted':
        this.#channel.agree(message.capabilities);
        this.#joinedMs = nowMs();
        this.#leaseMs = Math.min(LEASE_MS.most, Math.max(LEASE_MS.least, 1000 * message.leaseS));
        this.#speaks();
        return this.#listen();
      case 'standing':
        return this.#speaks();
      default:
        if (this.#hasSpoken) this.#speaks();
    }
  }

  #speaks(): void {
    this.#hasSpoken = true;
    this.#heardMs = this.#options.nowMs();
  }

  /** The session does not hear of a temporary refusal: the connection is retried when the coordinator allows it. */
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

  /** Listens from now on whether the coordinator is there. */
  #listen(): void {
    clearInterval(this.#heartbeat);
    let looks = 0;
    const look = (): void => this.#look(looks++ % 2 === 0);
    this.#heartbeat = setInterval(() => afterReading(look), Math.min(LOOK_MS, this.#leaseMs / 8));
  }

  #look(speaks: boolean): void {
    if (!this.#wire.isOpen) return;
    this.#wire.meter?.look(this.#channel.waitingBytes === 0);
    const { nowMs, ofLease } = this.#options;
    const { bytesRead } = this.#wire;
    // Bytes of a large piece over a thin link count; while this side does not read, nobody can be heard.
    if (this.#hasSpoken && (bytesRead !== this.#heardBytes || this.#wire.isPaused)) this.#heardMs = nowMs();
    this.#heardBytes = bytesRead;
    const silentMs = nowMs() - this.#heardMs;
    if (silentMs > this.#leaseMs * (this.#hasSpoken ? ofLease : 1)) {
      this.#isSilent = true;
      this.end(`silent for ${Math.round(silentMs / 1000)} s`);
    } else if (speaks && this.#greeted) this.#channel.sendAtOnce({ kind: 'alive' });
  }

  #transferred(frame: Uint8Array): Promise<Incoming> | undefined {
    this.#transferSinceMs ??= performance.now();
    const transfer = this.#channel.frame(frame);
    if (transfer === undefined) return undefined;
    this.#wire.meter?.arrived();
    const sinceMs = this.#transferSinceMs;
    this.#transferSinceMs = undefined;
    // A piece of what is being gathered is needed before its turn.
    return transfer.then((received) => {
      this.#link?.received(received);
      return { kind: 'received', ...received, sinceMs };
    });
  }
}

type Timer = ReturnType<typeof setTimeout>;

/** After a stall of our own, timers run before anything is read: what waits in the socket counts first. */
const afterReading = (then: () => void): void => {
  if (typeof setImmediate === 'function') setImmediate(then);
  else setTimeout(then, 0);
};
