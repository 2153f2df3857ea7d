import type { Context } from 'hono';
import type { Run, RunLine } from '../../report/api-schema.ts';
import { runOf } from '../../run/views/run.ts';
import type { Runs } from '../../run/views/run-source.ts';
import { forViewers, maySee, type Visitor } from '../auth/visitor.ts';
import { addressOf } from './guard.ts';
import { problem } from './problem.ts';

/** One stream of server-sent events for each page: at most one a second, and only what has changed. */

const FRAME_MS = 1_000;
/** A page that hears nothing for longer says that its figures are old. */
const HEARTBEAT_MS = 4_000;
/** A browser that reads nothing for so long, as one that sleeps, comes back by itself. */
const STUCK_MS = 30_000;
const MOST = 512;
const MOST_OF_ADDRESS = 32;

interface Listener {
  readonly run: string | undefined;
  readonly visitor: Visitor;
  readonly address: string;
  readonly controller: ReadableStreamDefaultController<Uint8Array>;
  /** What it was told last, but for the time. */
  told: string;
  sentMs: number;
}

const encoder = new TextEncoder();

export class Streams {
  readonly #runs: Runs;
  readonly #listeners = new Set<Listener>();
  #timer: NodeJS.Timeout | undefined;
  #isTelling = false;

  constructor(runs: Runs) {
    this.#runs = runs;
  }

  /** @param run the run that is watched; the list of runs where none is */
  listen(c: Context, visitor: Visitor, run: string | undefined): Response {
    const address = addressOf(c);
    const ofAddress = [...this.#listeners].filter((each) => each.address === address).length;
    if (this.#listeners.size >= MOST || ofAddress >= MOST_OF_ADDRESS)
      return problem(c, 503, 'Too many pages are open.', { remedy: 'Close some; this one tries again by itself.' });
    let listener: Listener | undefined;
    const stream = new ReadableStream<Uint8Array>(
      {
        start: (controller) => {
          listener = { run, visitor, address, controller, told: '', sentMs: performance.now() };
          this.#listeners.add(listener);
          controller.enqueue(encoder.encode('retry: 2000\n\n'));
        },
        cancel: () => void (listener && this.#forget(listener)),
      },
      new CountQueuingStrategy({ highWaterMark: 4 }),
    );
    this.#timer ??= setInterval(() => void this.#tell(), FRAME_MS).unref();
    void this.#tell();
    return c.body(stream, 200, { 'content-type': 'text/event-stream', 'x-accel-buffering': 'no' });
  }

  close(): void {
    for (const listener of this.#listeners) this.#drop(listener);
  }

  async #tell(): Promise<void> {
    if (this.#isTelling) return;
    this.#isTelling = true;
    try {
      const frames = new Map<string, Promise<Frame | 'gone' | undefined>>();
      for (const listener of [...this.#listeners]) {
        const key = listener.run ?? '';
        const frame = frames.get(key) ?? this.#frame(listener.run);
        frames.set(key, frame);
        const told = await frame;
        // It may have gone while that was read.
        if (this.#listeners.has(listener)) this.#send(listener, told);
      }
    } finally {
      this.#isTelling = false;
    }
  }

  /** Undefined of what cannot be read now: it is told when it can. */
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
    // Whoever watches a run that was removed comes back, and is told so.
    if (frame === 'gone') return this.#drop(listener);
    // Silence says that the figures on the page are old.
    if (frame === undefined) return;
    const nowMs = performance.now();
    const { controller, visitor } = listener;
    if ((controller.desiredSize ?? 0) <= 0) {
      if (nowMs - listener.sentMs > STUCK_MS) this.#drop(listener);
      return;
    }
    const told = JSON.stringify(shownTo(visitor, frame));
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
      // It has gone by itself.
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

function shownTo(visitor: Visitor, frame: Frame): object {
  if ('run' in frame) return { kind: 'run', run: visitor.role === 'operator' ? frame.run : forViewers(frame.run) };
  const runs = frame.runs.filter(({ run }) => maySee(visitor, run));
  return { kind: 'runs', runs };
}
