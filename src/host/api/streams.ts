import { setTimeout as sleep } from 'node:timers/promises';
import type { Context } from 'hono';
import type { Run, RunLine } from '../../api/schemas/runs.ts';
import { runOf } from '../../coordinator/run/views/overview.ts';
import type { Runs } from '../../coordinator/run/views/run-source.ts';
import { forViewers, maySee, type Visitor } from '../auth/visitor.ts';
import type { ServerPaths } from '../community/tenant-errors.ts';
import { finalResponses } from './final-state.ts';
import { addressOf } from './guard.ts';
import { problem } from './problem.ts';
import { redacted } from './tenant-responses.ts';

/** Server-sent event streams, one per open page. A frame is sent at most once a second, and only if it has changed. */

const FRAME_MS = 1_000;
/** Heartbeat interval. A page that receives nothing for longer marks its data as stale. */
const HEARTBEAT_MS = 4_000;
/** A client that reads nothing for this long (a sleeping browser) is dropped. It reconnects by itself. */
const STUCK_MS = 30_000;
const MAX_STREAMS = 512;
const MAX_STREAMS_PER_ADDRESS = 32;
/** How long an exiting host waits for pages to confirm the final state, which they do by closing their stream. */
const FINAL_MS = 5_000;
const POLL_MS = 20;

interface Listener {
  readonly run: string | undefined;
  readonly visitor: Visitor;
  readonly address: string;
  readonly wantsFinal: boolean;
  readonly controller: ReadableStreamDefaultController<Uint8Array>;
  /** The last status frame sent to this client, without its timestamp, to skip unchanged frames. */
  told: string;
  sentMs: number;
}

const encoder = new TextEncoder();

export class EventStreams {
  readonly #runs: Runs;
  readonly #paths: ServerPaths | undefined;
  readonly #listeners = new Set<Listener>();
  #timer: NodeJS.Timeout | undefined;
  #isBroadcasting = false;

  constructor(runs: Runs, paths?: ServerPaths) {
    this.#runs = runs;
    this.#paths = paths;
  }

  /**
   * @param run the run to watch, or undefined for the list of runs
   * @param isRevoked asked every few seconds, and ends the stream
   */
  listen(
    c: Context,
    visitor: Visitor,
    run: string | undefined,
    wantsFinal = false,
    isRevoked?: () => Promise<boolean>,
  ): Response {
    // The tenants of a school share one address.
    const address = visitor.tenant ?? addressOf(c);
    const fromAddress = [...this.#listeners].filter((each) => each.address === address).length;
    if (this.#listeners.size >= MAX_STREAMS || fromAddress >= MAX_STREAMS_PER_ADDRESS)
      return problem(c, 503, 'Too many pages are open.', {
        remedy: 'Close some of them. This page retries automatically.',
      });
    let listener: Listener | undefined;
    const stream = new ReadableStream<Uint8Array>(
      {
        start: (controller) => {
          listener = { run, visitor, address, wantsFinal, controller, told: '', sentMs: performance.now() };
          this.#listeners.add(listener);
          controller.enqueue(encoder.encode('retry: 2000\n\n'));
        },
        cancel: () => void (listener && this.#forget(listener)),
      },
      new CountQueuingStrategy({ highWaterMark: 4 }),
    );
    this.#timer ??= setInterval(() => void this.#broadcast(), FRAME_MS).unref();
    void this.#broadcast();
    if (isRevoked !== undefined) void this.#watchAccess(listener!, isRevoked);
    return c.body(stream, 200, { 'content-type': 'text/event-stream', 'x-accel-buffering': 'no' });
  }

  async #watchAccess(listener: Listener, isRevoked: () => Promise<boolean>): Promise<void> {
    for (;;) {
      await sleep(HEARTBEAT_MS, undefined, { ref: false });
      if (!this.#listeners.has(listener)) return;
      // If the check fails, the page reconnects and is authenticated anew.
      if ((await isRevoked().catch(() => true)) && this.#listeners.has(listener)) return this.#drop(listener);
    }
  }

  /** Sends the `final` event to the pages that asked for it. Returns at once if there are none. Never throws. */
  async sendFinal(run: string): Promise<void> {
    const pages = [...this.#listeners].filter(
      (each) => each.wantsFinal && (each.run ?? run) === run && maySee(each.visitor, run),
    );
    if (pages.length === 0) return;
    // If the run cannot be read, pages show a lost connection instead.
    const responsesFor = await finalResponses(this.#runs, run).catch(() => undefined);
    if (responsesFor === undefined) return;
    const isOpen = (page: Listener): boolean => this.#listeners.has(page);
    for (const { controller, visitor } of pages.filter(isOpen)) {
      const data = JSON.stringify({ run, answers: responsesFor(visitor) });
      controller.enqueue(encoder.encode(`event: final\ndata: ${data}\n\n`));
    }
    const untilMs = performance.now() + FINAL_MS;
    while (pages.some(isOpen) && performance.now() < untilMs) await sleep(POLL_MS);
  }

  close(): void {
    for (const listener of this.#listeners) this.#drop(listener);
  }

  async #broadcast(): Promise<void> {
    if (this.#isBroadcasting) return;
    this.#isBroadcasting = true;
    try {
      const frames = new Map<string, Promise<Frame | 'gone' | undefined>>();
      for (const listener of [...this.#listeners]) {
        const key = listener.run ?? '';
        const frame = frames.get(key) ?? this.#frame(listener.run);
        frames.set(key, frame);
        const told = await frame;
        // The client may have disconnected while the frame was read.
        if (this.#listeners.has(listener)) this.#send(listener, told);
      }
    } finally {
      this.#isBroadcasting = false;
    }
  }

  /** Returns undefined if the frame cannot be read now. The next tick tries again. */
  async #frame(name: string | undefined): Promise<Frame | 'gone' | undefined> {
    try {
      if (name === undefined) return { runs: await this.#runs.list() };
      const source = await this.#runs.find(name);
      if (source === undefined) return 'gone';
      return { run: { ...(await runOf(source, () => true)), invitation: null } };
    } catch {
      return undefined;
    }
  }

  #send(listener: Listener, frame: Frame | 'gone' | undefined): void {
    // The run was removed. The client reconnects and gets a 404.
    if (frame === 'gone') return this.#drop(listener);
    // If the run's status cannot be read, send no heartbeat either, so that the page marks its data as stale.
    if (frame === undefined) return;
    const nowMs = performance.now();
    const { controller, visitor } = listener;
    if ((controller.desiredSize ?? 0) <= 0) {
      if (nowMs - listener.sentMs > STUCK_MS) this.#drop(listener);
      return;
    }
    const visible = visibleTo(visitor, frame);
    const told = JSON.stringify(visitor.role === 'tenant' && this.#paths ? redacted(visible, this.#paths) : visible);
    if (told === listener.told) {
      if (nowMs - listener.sentMs < HEARTBEAT_MS) return;
      controller.enqueue(encoder.encode('event: beat\ndata: {}\n\n'));
    } else {
      listener.told = told;
      controller.enqueue(encoder.encode(`data: {"atS":${Date.now() / 1000},${told.slice(1)}\n\n`));
    }
    listener.sentMs = nowMs;
  }

  #drop(listener: Listener): void {
    try {
      listener.controller.close();
    } catch {
      // The client has already closed the stream.
    }
    this.#forget(listener);
  }

  #forget(listener: Listener): void {
    this.#listeners.delete(listener);
    if (this.#listeners.size > 0) return;
    clearInterval(this.#timer);
    this.#timer = undefined;
  }
}

type Frame = { readonly run: Run } | { readonly runs: readonly RunLine[] };

function visibleTo(visitor: Visitor, frame: Frame): object {
  if ('run' in frame) return { kind: 'run', run: visitor.role === 'operator' ? frame.run : forViewers(frame.run) };
  const runs = frame.runs.filter(({ run }) => maySee(visitor, run));
  return { kind: 'runs', runs };
}
