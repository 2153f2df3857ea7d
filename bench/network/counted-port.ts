import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';

/** TCP proxy that counts bytes, so that the measurement does not rely on the program's own counters. */
export class CountedPort {
  readonly #server: Server;
  readonly #sockets = new Set<Socket>();
  bytes = 0;

  private constructor(target: number) {
    this.#server = createServer((outer) => {
      const inner = connect(target, '127.0.0.1');
      for (const [socket, other] of [
        [outer, inner],
        [inner, outer],
      ] as const) {
        this.#sockets.add(socket);
        socket.on('error', () => other.destroy());
        socket.on('data', ({ length }: Buffer) => {
          this.bytes += length;
        });
        socket.on('close', () => this.#sockets.delete(socket));
        socket.pipe(other);
      }
    });
  }

  static async open(target: number): Promise<CountedPort> {
    const counted = new CountedPort(target);
    await new Promise<void>((resolve) => counted.#server.listen(0, '127.0.0.1', resolve));
    return counted;
  }

  get port(): number {
    return (this.#server.address() as AddressInfo).port;
  }

  close(): void {
    for (const socket of this.#sockets) socket.destroy();
    this.#server.close();
  }
}
