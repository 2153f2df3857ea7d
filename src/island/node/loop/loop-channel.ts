import type { Readable, Writable } from 'node:stream';
import { type Frame, FrameReader, frameHead } from '../../../ml/pytorch/frames.ts';
import { errorFromJson, HelioError } from '../../../util/errors.ts';
import { addChildUsage } from '../../../util/process-usage.ts';
import { TaskAbandoned } from '../../core/session/inbox.ts';
import type { BatchPart, FromLoop, Poll, ToLoop } from './messages.ts';

const EMPTY = new Uint8Array(0);
const MAX_FRAME_BYTES = 2 ** 32;

/** The island's end of the frames in `messages.ts`. Once the loop has left, all waits reject with `TaskAbandoned`. */
export class LoopChannel {
  readonly #output: Writable;
  readonly #start = Promise.withResolvers<FromLoop & { readonly kind: 'start' }>();
  readonly #left = new AbortController();
  readonly #failure = Promise.withResolvers<never>();
  /** Replies by id, the next poll, and asynchronous copies. */
  readonly #waits = new Map<number | string, PromiseWithResolvers<unknown>>();
  #error: Error | undefined;
  #calls = 0;
  #cpuS = 0;
  #isInterrupted = false;
  say: (sentence: string) => void = () => {};
  readBatch: ((part: BatchPart, number: number) => Promise<Frame>) | undefined;

  constructor(input: Readable, output: Writable) {
    this.#output = output;
    this.#failure.promise.catch(() => {});
    const reader = new FrameReader(MAX_FRAME_BYTES);
    input.on('data', (chunk: Buffer) => {
      for (const frame of reader.push(chunk)) this.#receive(frame);
    });
    input.on('close', () => this.#leave('its training process ended')).on('error', () => {});
  }

  get start(): Promise<FromLoop & { readonly kind: 'start' }> {
    return Promise.race([this.#start.promise, this.failure]);
  }

  /** Aborts when the loop leaves, with its reason. */
  get left(): AbortSignal {
    return this.#left.signal;
  }

  /** Rejects when the loop leaves, or one of its ranks fails. */
  get failure(): Promise<never> {
    return this.#failure.promise;
  }

  /** Calls the loop. It must be polling, or about to. */
  call<T = void>(method: string, ...args: readonly unknown[]): Promise<T> {
    const id = this.#calls++;
    this.#send({ kind: 'call', id, method, arguments: args });
    return this.#wait(id);
  }

  /** Calls a rank's `SliceOwner` or, with null, the `Buffers`. Each gets its calls in order, also during a step. */
  inBackground<T = void>(
    rank: number | null,
    method: string,
    args: readonly unknown[],
    payload?: Uint8Array,
  ): Promise<T> {
    const id = this.#calls++;
    this.#send({ kind: 'background', id, rank, method, arguments: args }, payload);
    return this.#wait(id);
  }

  /** Copies a fragment's parameters. Training may resume at once; the copy is complete when `copied` resolves. */
  async read(fragment: number, into: unknown): Promise<{ readonly copied: Promise<void> }> {
    const copied = this.#wait<void>(`copy ${fragment}`);
    if (await this.call<boolean>('read', fragment, into)) this.#settle(`copy ${fragment}`)?.resolve(undefined);
    return { copied };
  }

  /** Lets the loop train until its next poll. It must have answered a call, and so be polling. */
  go(steps: number, place: number): Promise<Poll> {
    this.#isInterrupted = false;
    this.#send({ kind: 'go', steps, place });
    return this.#wait('poll');
  }

  interrupt(): void {
    if (this.#isInterrupted || !this.#waits.has('poll')) return;
    this.#isInterrupted = true;
    this.#send({ kind: 'interrupt' });
  }

  /** Tells the loop how the run has ended for this island. */
  finish(ending: string, error?: HelioError): void {
    if (this.left.aborted) return;
    this.#send({
      kind: 'finished',
      ending,
      ...(error && { error: { ...error.toJSON(), exit_status: error.exitCode } }),
    });
  }

  #send(header: ToLoop, payload: Uint8Array = EMPTY): void {
    if (this.left.aborted) return;
    this.#output.write(frameHead({ header: { ...header }, payload: payload as Frame['payload'] }));
    if (payload.length > 0) this.#output.write(payload);
  }

  #wait<T>(key: number | string): Promise<T> {
    const wait = Promise.withResolvers<unknown>();
    // One failure rejects all waits, and is reported once.
    wait.promise.catch(() => {});
    if (this.#error === undefined) this.#waits.set(key, wait);
    else wait.reject(this.#error);
    return wait.promise as Promise<T>;
  }

  #settle(key: number | string): PromiseWithResolvers<unknown> | undefined {
    const wait = this.#waits.get(key);
    this.#waits.delete(key);
    return wait;
  }

  #receive({ header, payload }: Frame): void {
    const message = header as FromLoop;
    switch (message.kind) {
      case 'start':
        return this.#start.resolve(message);
      case 'poll':
        addChildUsage(message.usage.cpuS - this.#cpuS, message.usage.peakBytes);
        this.#cpuS = message.usage.cpuS;
        return this.#settle('poll')?.resolve(message);
      case 'reply':
        if (message.error !== undefined) return this.#settle(message.id)?.reject(errorFromJson(message.error));
        return this.#settle(message.id)?.resolve('value' in message ? message.value : payload);
      case 'copied':
        return this.#settle(`copy ${message.fragment}`)?.resolve(undefined);
      case 'batch':
        return void this.readBatch!(message.part, message.number).then(
          (frame) => this.#send({ ...frame.header, kind: 'batch', id: message.id }, frame.payload),
          (error: Error) => this.#fail(error),
        );
      case 'say':
        return this.say(message.sentence);
      case 'failed':
        return this.#fail(errorFromJson(message.error));
      case 'leave':
        return this.#leave(message.reason);
    }
  }

  #leave(reason: string): void {
    // After a failure, the session tells the host its cause instead.
    if (!(this.#error instanceof HelioError)) this.#left.abort(reason);
    this.#fail(new TaskAbandoned());
  }

  #fail(error: Error): void {
    this.#error ??= error;
    this.#failure.reject(this.#error);
    for (const key of this.#waits.keys()) this.#settle(key)!.reject(this.#error);
  }
}
