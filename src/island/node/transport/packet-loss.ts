import { execFile } from 'node:child_process';
import type { Socket } from 'node:net';

/** Below this many segments, the loss rate is too noisy to report. */
const MIN_SEGMENTS = 500;
const MIN_BYTES = 1e6;
const POLL_MS = 10_000;

/** Measures a connection's TCP retransmission rate by running `ss`, because Node does not expose it. Linux only. */
export class PacketLoss {
  /** Undefined until enough data was sent, or if `ss` is unavailable. */
  share: number | undefined;

  constructor(socket: Socket) {
    if (process.platform !== 'linux' || socket.localAddress === socket.remoteAddress) return;
    const args = ['-tinH', `sport = :${socket.localPort} and dport = :${socket.remotePort}`];
    let nextBytes = MIN_BYTES;
    const timer = setInterval(() => {
      if (socket.bytesWritten < nextBytes) return;
      // Spawning is slow from a large process, so sample at growing intervals.
      nextBytes = 1.5 * socket.bytesWritten;
      try {
        execFile('ss', args, { timeout: POLL_MS }, (_, output) => {
          this.share = lossIn(output) ?? this.share;
        });
      } catch {
        // There is not enough memory to spawn a process. Stop measuring rather than disturb training.
        clearInterval(timer);
      }
    }, POLL_MS).unref();
    socket.once('close', () => clearInterval(timer));
  }
}

/** @param output of `ss -ti` for one connection, which omits `retrans` if there were no retransmissions */
export function lossIn(output: string): number | undefined {
  const sent = Number(/\bdata_segs_out:(\d+)/.exec(output)?.[1] ?? 0);
  return sent < MIN_SEGMENTS ? undefined : Number(/\bretrans:\d+\/(\d+)/.exec(output)?.[1] ?? 0) / sent;
}
