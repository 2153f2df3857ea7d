import { connect, createServer, type Server, type Socket } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';

/**
 * Fault-injecting TCP proxy for a real database or blob store. A fault applies to open and new connections until it is
 * cleared or replaced.
 */
export class FaultProxy {
  readonly #server: Server;
  readonly #connections = new Set<ProxiedConnection>();
  #fault: Fault = { kind: 'none' };
  #trap: Trap | undefined;
  #firedCount = 0;
  connections = 0;

  private constructor(host: string, port: number) {
    this.#server = createServer({ allowHalfOpen: true }, (client) => {
      client.on('error', () => {});
      this.connections++;
      if (this.#fault.kind === 'away') {
        client.destroy();
        return;
      }
      const line = new ProxiedConnection(client, connect({ port, host, allowHalfOpen: true }), this);
      this.#connections.add(line);
      client.once('close', () => this.#connections.delete(line));
    });
    // Treat an accept error as a refused connection.
    this.#server.on('error', () => {});
  }

  /** Starts a proxy that forwards to `host:port`. */
  static async before(port: number, host = '127.0.0.1'): Promise<FaultProxy> {
    const proxy = new FaultProxy(host, port);
    await new Promise<void>((resolve) => proxy.#server.listen(0, '127.0.0.1', resolve));
    return proxy;
  }

  get port(): number {
    return (this.#server.address() as { readonly port: number }).port;
  }

  get fault(): Fault {
    return this.#fault;
  }

  /** Number of one-shot faults that have fired. */
  get sprung(): number {
    return this.#firedCount;
  }

  /** Clears all faults. */
  mend(): void {
    this.#fault = { kind: 'none' };
    this.#trap = undefined;
  }

  /** Resets every open connection. */
  cut(): void {
    for (const line of this.#connections) line.reset();
  }

  /** Closes every connection gracefully, like a server's idle timeout. */
  halfClose(): void {
    for (const line of this.#connections) line.halfClose();
  }

  /** Simulates an outage: resets open connections and rejects new ones. */
  away(): void {
    this.#fault = { kind: 'away' };
    this.cut();
  }

  /** Accepts connections but forwards no data. */
  stall(): void {
    this.#fault = { kind: 'stall' };
  }

  /** Adds latency in both directions. */
  delay(ms: number): void {
    this.#fault = { kind: 'delay', ms };
  }

  /** Delivers the next request that contains `words`, then drops the response and resets the connection. */
  loseAnswerTo(words: string): void {
    this.#trap = { kind: 'answer', words: Buffer.from(words) };
  }

  /** Drops the next request that contains `words` and resets the connection. */
  loseRequest(words: string): void {
    this.#trap = { kind: 'request', words: Buffer.from(words) };
  }

  /** Resets the connection after `bytes` more bytes in the given direction, even in the middle of a message. */
  cutAfter(bytes: number, way: 'up' | 'down'): void {
    this.#trap = { kind: 'bytes', way, left: bytes };
  }

  judge(bytes: Buffer, way: 'up' | 'down', line: ProxiedConnection): Decision {
    const trap = this.#trap;
    if (trap === undefined) return { pass: bytes.length, after: 'go on' };
    if (trap.kind === 'bytes') {
      if (trap.way !== way) return { pass: bytes.length, after: 'go on' };
      if (trap.left > bytes.length) {
        this.#trap = { ...trap, left: trap.left - bytes.length };
        return { pass: bytes.length, after: 'go on' };
      }
      this.#fire();
      return { pass: trap.left, after: 'reset' };
    }
    if (way === 'up' && !line.awaited && line.isHeard(trap.words, bytes)) {
      if (trap.kind === 'answer') line.awaited = true;
      else {
        this.#fire();
        return { pass: 0, after: 'reset' };
      }
    }
    if (way === 'down' && line.awaited) {
      // The server executed the request; drop its response.
      this.#fire();
      return { pass: 0, after: 'reset' };
    }
    return { pass: bytes.length, after: 'go on' };
  }

  async close(): Promise<void> {
    this.away();
    await new Promise<void>((resolve) => this.#server.close(() => resolve()));
  }

  #fire(): void {
    this.#trap = undefined;
    this.#firedCount++;
  }
}

/** How many bytes of a chunk to forward, and what to do with the connection afterwards. */
interface Decision {
  readonly pass: number;
  readonly after: 'go on' | 'reset';
}

type Fault = { readonly kind: 'none' | 'away' | 'stall' } | { readonly kind: 'delay'; readonly ms: number };

/** A one-shot fault. */
type Trap =
  | { readonly kind: 'answer' | 'request'; readonly words: Buffer }
  | { readonly kind: 'bytes'; readonly way: 'up' | 'down'; readonly left: number };

/** One proxied connection. Its two sockets can close independently. */
class ProxiedConnection {
  /** Whether the next downstream bytes are the response to drop. */
  awaited = false;
  readonly #client: Socket;
  readonly #server: Socket;
  readonly #proxy: FaultProxy;
  /** The last upstream bytes, because a pattern may span two chunks. */
  #tail = Buffer.alloc(0);

  constructor(client: Socket, server: Socket, proxy: FaultProxy) {
    this.#client = client;
    this.#server = server;
    this.#proxy = proxy;
    for (const socket of [client, server]) socket.on('error', () => {});
    void this.#pump(client, server, 'up');
    void this.#pump(server, client, 'down');
  }

  isHeard(words: Buffer, bytes: Buffer): boolean {
    const received = Buffer.concat([this.#tail, bytes]);
    this.#tail = received.subarray(Math.max(0, received.length - words.length + 1));
    return received.includes(words);
  }

  reset(): void {
    this.#client.resetAndDestroy();
    this.#server.destroy();
  }

  halfClose(): void {
    this.#client.end();
    this.#server.end();
  }

  /** Forwards one chunk at a time, so that a delay causes backpressure as on a real network. */
  async #pump(from: Socket, to: Socket, way: 'up' | 'down'): Promise<void> {
    try {
      for await (const bytes of from as AsyncIterable<Buffer>) {
        const { pass, after } = this.#proxy.judge(bytes, way, this);
        await this.#passage(to);
        if (to.destroyed) return;
        const flowing = pass === 0 || to.write(bytes.subarray(0, pass));
        if (after === 'reset') {
          await new Promise((resolve) => to.write('', resolve));
          this.reset();
          return;
        }
        if (!flowing) await drained(to);
      }
      to.end();
    } catch {
      // This side was reset; propagate the failure to the other side.
      to.destroy();
    }
  }

  async #passage(to: Socket): Promise<void> {
    if (this.#proxy.fault.kind === 'delay') await sleep(this.#proxy.fault.ms);
    while (this.#proxy.fault.kind === 'stall' && !to.destroyed) await sleep(10);
  }
}

function drained(socket: Socket): Promise<void> {
  return new Promise((resolve) => {
    const done = (): void => {
      socket.off('drain', done).off('close', done);
      resolve();
    };
    socket.on('drain', done).on('close', done);
  });
}
