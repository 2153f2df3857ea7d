import { type ChildProcess, spawn } from 'node:child_process';
import { randomBytes, timingSafeEqual } from 'node:crypto';
import { once } from 'node:events';
import { type AddressInfo, createServer, type Server, type Socket } from 'node:net';
import path from 'node:path';
import { type ErrorJson, errorFromJson, HelioError } from '../../util/errors.ts';
import { foreignCode } from '../../util/foreign-errors.ts';
import { PACKAGE_FOLDER } from '../../util/package.ts';
import { addChildPid, addChildUsage } from '../../util/process-usage.ts';
import type { PyTorchChoice } from './engine-choice.ts';
import { type Frame, FrameReader, frameHead } from './frames.ts';
import { joinReplies, Shards } from './shards.ts';

/** The rank that torchrun's own process reports. It takes no requests. */
const LAUNCHER = -1;
/** Covers the first import of PyTorch by torchrun, from a slow disk that a virus scanner watches. */
const CONNECT_TIMEOUT_MS = 600_000;
const EXIT_TIMEOUT_MS = 5_000;
const MAX_HELLO_BYTES = 256;
const MAX_REPLY_BYTES = 2 ** 31;
const MAX_CONNECTIONS = 256;
const KEPT_OUTPUT_CHARACTERS = 8_000;

interface Usage {
  readonly cpuS: number;
  readonly peakBytes: number;
}

interface Pending {
  /** Ranks that have not replied yet. */
  readonly waiting: Set<number>;
  readonly isBackground: boolean;
  /** By rank. */
  readonly replies: Frame[];
  readonly done: PromiseWithResolvers<Frame>;
}

/**
 * Runs `python -m heliotrope.engine` and exchanges frames with each of its ranks.
 *
 * The ranks connect to a loopback port and authenticate with a token from their environment, which other users cannot
 * read. This works alike on every platform and under torchrun, and leaves stdout to libraries. Every rank gets its
 * requests directly, so an idle rank waits on its socket and never in a collective that could time out. Python exits
 * when its socket closes, however this process ends.
 */
export class PythonProcesses {
  readonly #choice: PyTorchChoice;
  readonly #say: (sentence: string) => void;
  readonly #rankCount: number;
  readonly #token = randomBytes(32).toString('hex');
  readonly #server: Server = createServer({ noDelay: true }, (socket) => this.#accept(socket));
  readonly #sockets = new Set<Socket>();
  readonly #ranks = new Map<number, Socket>();
  readonly #usage = new Map<number, Usage>();
  readonly #shards = new Shards();
  readonly #connected = Promise.withResolvers<void>();
  #child: ChildProcess | undefined;
  /** Resolves to how the child ended, in words. */
  #ended: Promise<string> = Promise.resolve('');
  #output = '';
  /** In the order sent. */
  #pending: Pending[] = [];
  #failure: HelioError | undefined;

  /** @param say receives the notices of the first rank */
  constructor(choice: PyTorchChoice, say: (sentence: string) => void = () => {}) {
    this.#say = say;
    this.#choice = choice;
    this.#rankCount = choice.gpus ?? 1;
    this.#server.maxConnections = MAX_CONNECTIONS;
    this.#connected.promise.catch(() => {});
    this.#start().catch((error: Error) => this.#fail(this.#notStarted(error)));
  }

  /**
   * Sends a request to the ranks that {@link Shards.ranksFor} names. Each rank answers in order, but requests with
   * `isBackground` overtake the others.
   * @returns the reply of the first rank, with the values of all shards
   * @throws HelioError the error that a rank reports, or HELIO-2005 if Python has ended
   */
  async request(frame: Frame): Promise<Frame> {
    await this.#connected.promise;
    if (this.#failure !== undefined) throw this.#failure;
    const ranks = this.#shards.ranksFor(frame.header, this.#rankCount);
    const done = Promise.withResolvers<Frame>();
    this.#pending.push({
      waiting: new Set(ranks),
      isBackground: frame.header.isBackground === true,
      replies: [],
      done,
    });
    const head = frameHead(frame);
    for (const socket of ranks.map((rank) => this.#ranks.get(rank)!)) {
      socket.cork();
      for (const bytes of [head, frame.payload]) socket.write(bytes);
      socket.uncork();
    }
    return done.promise;
  }

  /** Asks all ranks to abandon their step. */
  interrupt(): void {
    const head = frameHead({ header: { op: 'interrupt' }, payload: new Uint8Array(0) });
    for (const socket of this.#ranks.values()) socket.write(head);
  }

  /** Ends the processes and waits for them. */
  async close(): Promise<void> {
    this.#fail(new HelioError('HELIO-2001', 'The PyTorch engine was used after its release.', 'Report this.'));
    const timer = setTimeout(() => this.#child?.kill('SIGKILL'), EXIT_TIMEOUT_MS);
    await this.#ended;
    clearTimeout(timer);
  }

  async #start(): Promise<void> {
    await once(this.#server.listen(0, '127.0.0.1'), 'listening');
    if (this.#failure !== undefined) return void this.#server.close();
    const { python, env } = this.#choice;
    const searchPath = [path.join(PACKAGE_FOLDER, 'python', 'src'), env?.PYTHONPATH ?? process.env.PYTHONPATH];
    const child = spawn(python, ['-m', 'heliotrope.engine', String(this.#rankCount)], {
      stdio: ['ignore', 'pipe', 'pipe'],
      // A hidden console of its own also keeps the terminal's Ctrl-C from the child.
      windowsHide: true,
      env: {
        // Spinning threads slow a busy machine severalfold, and take CPU time from its owner.
        OMP_WAIT_POLICY: 'PASSIVE',
        ...process.env,
        ...env,
        PYTHONPATH: searchPath.filter(Boolean).join(path.delimiter),
        // Files in the working directory must not shadow modules.
        PYTHONSAFEPATH: '1',
        PYTHONUTF8: '1',
        PYTHONFAULTHANDLER: '1',
        HELIOTROPE_ENGINE: `${(this.#server.address() as AddressInfo).port}:${this.#token}`,
      },
    });
    this.#child = child;
    for (const stream of [child.stdout, child.stderr])
      stream.setEncoding('utf8').on('data', (text: string) => {
        this.#output = (this.#output + text).slice(-KEPT_OUTPUT_CHARACTERS);
      });
    this.#ended = new Promise((resolve) => {
      child.on('error', (error) => {
        this.#fail(this.#notStarted(error));
        resolve(error.message);
      });
      child.on('exit', (code, signal) => {
        const how = signal === null ? `exit code ${code}` : `signal ${signal}`;
        // The last output may still be in the pipes, which a grandchild could hold open.
        const timer = setTimeout(resolve, 500, how);
        child.on('close', () => {
          clearTimeout(timer);
          resolve(how);
        });
      });
    });
    void this.#ended.then((how) => this.#fail(this.#crashed(how)));
    const timer = setTimeout(() => this.#fail(this.#crashed('it did not start in time')), CONNECT_TIMEOUT_MS);
    await this.#connected.promise.catch(() => {});
    clearTimeout(timer);
  }

  #accept(socket: Socket): void {
    this.#sockets.add(socket);
    const reader = new FrameReader(MAX_HELLO_BYTES);
    let rank: number | undefined;
    socket.on('data', (chunk: Buffer) => {
      try {
        for (const frame of reader.push(chunk)) {
          rank ??= this.#admit(frame, socket);
          reader.maxBytes = MAX_REPLY_BYTES;
          this.#receive(rank, frame);
        }
      } catch {
        socket.destroy();
      }
    });
    // `close` follows every error.
    socket.on('error', () => {});
    socket.on('close', () => {
      this.#sockets.delete(socket);
      // The socket closed unexpectedly. Wait for Python's exit status, which explains the failure better.
      if (rank !== undefined && this.#failure === undefined)
        setTimeout(() => this.#fail(this.#crashed('it closed its connection')), EXIT_TIMEOUT_MS).unref();
    });
  }

  /** @returns the rank that the first frame names @throws Error unless it has the token */
  #admit({ header }: Frame, socket: Socket): number {
    const [given, token] = [Buffer.from(String(header.token)), Buffer.from(this.#token)];
    if (given.length !== token.length || !timingSafeEqual(given, token)) throw new Error('wrong token');
    socket.on('close', addChildPid(Number(header.pid)));
    const rank = Number(header.rank);
    if (rank === LAUNCHER) return rank;
    this.#ranks.set(rank, socket);
    if (this.#ranks.size === this.#rankCount) {
      this.#server.close();
      this.#connected.resolve();
    }
    return rank;
  }

  #receive(rank: number, frame: Frame): void {
    const { usage, error, isReply, notice } = frame.header as {
      readonly notice?: string;
      readonly usage?: Usage;
      readonly error?: ErrorJson;
      readonly isReply?: boolean;
    };
    if (usage !== undefined) this.#count(rank, usage);
    if (notice !== undefined && rank === 0) this.#say(notice);
    const isBackground = frame.header.isBackground === true;
    const pending = this.#pending.find((each) => each.isBackground === isBackground && each.waiting.has(rank));
    if (isReply !== true || pending === undefined) return;
    const failure = error === undefined ? undefined : errorFromJson(error);
    // All ranks diverge together and keep their state. After any other error, ranks may wait for each other forever.
    if (failure !== undefined && failure.code !== 'HELIO-2002') return this.#fail(failure);
    this.#shards.learn(rank, frame.header);
    pending.replies[rank] = frame;
    pending.waiting.delete(rank);
    if (pending.waiting.size > 0) return;
    this.#pending = this.#pending.filter((each) => each !== pending);
    if (failure !== undefined) return pending.done.reject(failure);
    try {
      pending.done.resolve(joinReplies(Object.values(pending.replies)));
    } catch (error) {
      pending.done.reject(error);
    }
  }

  #count(rank: number, usage: Usage): void {
    const beforeS = this.#usage.get(rank)?.cpuS ?? 0;
    this.#usage.set(rank, usage);
    const peakBytes = [...this.#usage.values()].reduce((sum, each) => sum + each.peakBytes, 0);
    addChildUsage(usage.cpuS - beforeS, peakBytes);
  }

  /** Closes all connections, which ends Python. The first failure is the one that callers see. */
  #fail(failure: HelioError): void {
    this.#failure ??= failure;
    this.#connected.reject(this.#failure);
    for (const { done } of this.#pending.splice(0)) done.reject(this.#failure);
    this.#server.close();
    for (const socket of this.#sockets) socket.destroy();
  }

  #notStarted(cause: Error): HelioError {
    return new HelioError(
      'HELIO-2003',
      `Python could not be started from ${this.#choice.python}: ${cause.message}.`,
      'Run `heliotrope doctor`, or use --engine embedded.',
      { cause, subcode: 'engine-unavailable' },
    );
  }

  #crashed(how: string): HelioError {
    const lines = this.#output.trim().split(/\r?\n/);
    const cause = lines.findLast((line) => foreignCode('python-output', line.trim()) === 'crash') ?? lines.at(-1)!;
    // Linux and macOS end a process with SIGKILL when the machine runs out of memory.
    const isKilled = foreignCode('process-exit', `${how} ${this.#output}`) === 'killed';
    const why = isKilled
      ? ', probably because the machine ran out of memory'
      : cause === ''
        ? ''
        : `: ${cause.trim().slice(0, 300).replace(/\.$/, '')}`;
    return new HelioError(
      'HELIO-2005',
      `The PyTorch engine stopped (${how})${why}.`,
      'Run `heliotrope doctor` and join again, or use --engine embedded. Checkpoints open in both engines.',
      { cause: new Error(this.#output) },
    );
  }
}
