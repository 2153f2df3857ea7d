import { MessageChannel, type MessagePort, receiveMessageOnPort, SHARE_ENV, Worker } from 'node:worker_threads';
import { errorFromJson, HelioError } from '../../util/errors.ts';
// Loaded before the worker starts, so that it shares the counters.
import '../../util/process-usage.ts';
import { StepInterrupted } from '../training/step-interrupted.ts';
import type { ChannelReply, ChannelRequest, ChannelSetup } from './channel-thread.ts';
import type { PyTorchChoice } from './engine-choice.ts';
import type { Frame } from './frames.ts';

/** A blocking request only copies a few megabytes. */
const BLOCKING_TIMEOUT_MS = 300_000;
const YIELD_POLL_MS = 100;

/**
 * Requests to the Python engine. A thread of its own holds the sockets, so that a request may block:
 * tensors are read synchronously (`TensorSource`), and this lets a checkpoint stream out of Python without a copy.
 */
export class EngineChannel {
  readonly #port: MessagePort;
  readonly #blockingPort: MessagePort;
  readonly #replies = new Int32Array(new SharedArrayBuffer(4));
  readonly #exited: Promise<unknown>;
  readonly #pending = new Map<number, PromiseWithResolvers<ChannelReply> & { readonly isBackground: boolean }>();
  /** Receives Python's notices for the user, also during a request. */
  onNotice: (sentence: string) => void = () => {};
  #requests = 0;
  #failure: HelioError | undefined;

  /** Starts Python. The first request reports a failure to start. */
  constructor(choice: PyTorchChoice) {
    const { port1, port2 } = new MessageChannel();
    this.#port = port1.on('message', (reply: ChannelReply | string) =>
      typeof reply === 'string' ? this.onNotice(reply) : this.#pending.get(reply.id)?.resolve(reply),
    );
    const blocking = new MessageChannel();
    this.#blockingPort = blocking.port1;
    const entry = new URL(`./channel-thread${import.meta.url.endsWith('.ts') ? '.ts' : '.js'}`, import.meta.url);
    const workerData: ChannelSetup = { choice, port: port2, blockingPort: blocking.port2, replies: this.#replies };
    const worker = new Worker(entry, { workerData, transferList: [port2, blocking.port2], env: SHARE_ENV });
    worker.on('error', (cause: Error) => this.#fail(`failed: ${cause.message}`));
    this.#exited = new Promise((resolve) => worker.on('exit', resolve)).then(() => this.#fail('has ended'));
  }

  /**
   * Starts Python and runs `load`, which may take minutes. After any error, Python has ended.
   * @param mustYield polled during `load`: whether the machine's owner needs the device now
   * @throws StepInterrupted if `mustYield` ended the start
   */
  static async start<T>(
    choice: PyTorchChoice,
    mustYield: (() => boolean) | undefined,
    load: (channel: EngineChannel) => Promise<T>,
  ): Promise<T> {
    if (mustYield?.()) throw new StepInterrupted();
    const channel = new EngineChannel(choice);
    const interrupted = Promise.withResolvers<never>();
    const timer = setInterval(() => mustYield?.() && interrupted.reject(new StepInterrupted()), YIELD_POLL_MS);
    try {
      return await Promise.race([load(channel), interrupted.promise]);
    } catch (error) {
      await channel.close();
      throw error;
    } finally {
      clearInterval(timer);
    }
  }

  /** @param payload its buffer is transferred */
  async request(header: Frame['header'], payload?: Frame['payload']): Promise<Frame> {
    const id = this.#send(this.#port, header, payload);
    const pending = { ...Promise.withResolvers<ChannelReply>(), isBackground: header.isBackground === true };
    this.#pending.set(id, pending);
    try {
      return frameOf(await pending.promise);
    } finally {
      this.#pending.delete(id);
    }
  }

  /** Like {@link request}, but blocks this thread. */
  requestSync(header: Frame['header']): Frame {
    if (header.isBackground !== true && [...this.#pending.values()].some(({ isBackground }) => !isBackground))
      throw new HelioError('HELIO-2001', 'The PyTorch engine was read during another request.', 'Report this.');
    this.#send(this.#blockingPort, header);
    for (;;) {
      const before = Atomics.load(this.#replies, 0);
      const received = receiveMessageOnPort(this.#blockingPort);
      if (received !== undefined) return frameOf(received.message as ChannelReply);
      if (Atomics.wait(this.#replies, 0, before, BLOCKING_TIMEOUT_MS) === 'timed-out')
        throw this.#fail('does not answer');
    }
  }

  /** Asks Python to abandon its step. Unlike a request, this gets no reply. */
  interrupt(): void {
    this.#port.postMessage('interrupt');
  }

  /** Ends Python, also during a request, and waits for it. */
  async close(): Promise<void> {
    this.#port.postMessage(null);
    await this.#exited;
  }

  #send(port: MessagePort, header: Frame['header'], payload: Frame['payload'] = new Uint8Array(0)): number {
    if (this.#failure !== undefined) throw this.#failure;
    const id = this.#requests++;
    port.postMessage({ id, header, payload } satisfies ChannelRequest, [payload.buffer]);
    return id;
  }

  #fail(what: string): HelioError {
    this.#failure ??= new HelioError(
      'HELIO-2005',
      `The connection to the PyTorch engine ${what}.`,
      'Join again, or use --engine embedded.',
    );
    for (const { reject } of this.#pending.values()) reject(this.#failure);
    return this.#failure;
  }
}

function frameOf(reply: ChannelReply): Frame {
  if ('frame' in reply) return reply.frame;
  throw errorFromJson(reply.error, { cause: reply.cause });
}
