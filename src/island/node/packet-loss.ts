import { execFile } from 'node:child_process';
import type { Socket } from 'node:net';

/** Of fewer, one that is lost says little. */
const LEAST_SEGMENTS = 500;
const LEAST_BYTES = 1e6;
const LOOK_MS = 10_000;

/** How many of a connection's packets had to be sent again. Only the system knows, and Node does not ask it: on Linux `ss` does. */
export class PacketLoss {
  /** Undefined while too little was sent, and where nobody tells. */
  share: number | undefined;

  constructor(socket: Socket) {
    if (process.platform !== 'linux' || socket.localAddress === socket.remoteAddress) return;
    const words = ['-tinH', `sport = :${socket.localPort} and dport = :${socket.remotePort}`];
    let nextBytes = LEAST_BYTES;
    const timer = setInterval(() => {
      if (socket.bytesWritten < nextBytes) return;
      // A large process takes long to start another: ever more seldom.
      nextBytes = 1.5 * socket.bytesWritten;
      try {
        execFile('ss', words, { timeout: LOOK_MS }, (_, said) => {
          this.share = lossIn(said) ?? this.share;
        });
      } catch {
        // No memory for another process: training matters more than this figure.
        clearInterval(timer);
      }
    }, LOOK_MS).unref();
    socket.once('close', () => clearInterval(timer));
  }
}

/** @param said by `ss -ti` of one connection; it leaves `retrans` out while there was none */
export function lossIn(said: string): number | undefined {
  const sent = Number(/\bdata_segs_out:(\d+)/.exec(said)?.[1] ?? 0);
  return sent < LEAST_SEGMENTS ? undefined : Number(/\bretrans:\d+\/(\d+)/.exec(said)?.[1] ?? 0) / sent;
}
