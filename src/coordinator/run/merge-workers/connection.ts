import type { WebSocket } from 'ws';
import { overWebSocket } from '../../../exchange/protocol/channel.ts';
import { duration } from '../../../util/format.ts';
import { RemoteCalls } from '../../../util/remote-calls.ts';
import { sanitized } from '../../../util/terminal-text.ts';
import { WorkerLost } from '../../aggregation/merge-worker.ts';
import { ClonePort, RUN_OVER, type WorkerCalls } from './protocol.ts';

/**
 * The host's end of an authenticated worker's connection. A worker's answers count only on this connection, so once it
 * is given up, the worker can no longer affect the run.
 */
export class WorkerConnection {
  readonly name: string;
  readonly #socket: WebSocket;
  readonly #port: ClonePort;
  readonly #calls: RemoteCalls;
  readonly #onLost: (reason: string) => void;
  readonly #pending = new Set<(error: Error) => void>();
  #lost: WorkerLost | undefined;

  /** @param onLost called once, with a clause such as "its connection closed" */
  constructor(name: string, socket: WebSocket, timeoutMs: number, onLost: (reason: string) => void) {
    this.name = name;
    this.#socket = socket;
    this.#onLost = onLost;
    this.#port = new ClonePort(overWebSocket(socket), timeoutMs, () =>
      this.drop(`it sent no heartbeat for ${duration(timeoutMs / 1000)}`),
    );
    // A worker's only notice says why it leaves.
    this.#calls = new RemoteCalls(this.#port, 'merge', (why) => this.drop(sanitized(String(why), 1_000)));
    socket.on('message', (data: Buffer, isBinary) => {
      try {
        if (this.#lost === undefined) this.#port.receive(isBinary ? data : data.toString());
      } catch (error) {
        this.drop(`its message could not be read (${String(error)})`);
      }
    });
    socket.once('close', () => this.drop('its connection closed'));
  }

  get isLost(): boolean {
    return this.#lost !== undefined;
  }

  /** @throws WorkerLost, or the error of the method */
  call<M extends keyof WorkerCalls>(
    method: M,
    args: Parameters<WorkerCalls[M]>,
    handOver?: readonly ArrayBuffer[],
  ): Promise<Awaited<ReturnType<WorkerCalls[M]>>> {
    return new Promise((resolve, reject) => {
      if (this.#lost !== undefined) throw this.#lost;
      const answer = this.#calls.call<Awaited<ReturnType<WorkerCalls[M]>>>(method, args, handOver);
      this.#pending.add(reject);
      void answer.then(resolve, reject).finally(() => this.#pending.delete(reject));
    });
  }

  /** Rejects the open calls. Their answers are ignored. */
  cancelCalls(error: WorkerLost): void {
    for (const reject of this.#pending) reject(error);
    this.#pending.clear();
  }

  /** @param code tells a worker that still responds why */
  drop(reason: string, code?: number): void {
    if (!this.#end(reason)) return;
    if (code === undefined) this.#socket.terminate();
    else this.#socket.close(code);
    this.#onLost(reason);
  }

  /** @param isOver whether the worker exits, instead of waiting for the run's next coordinator */
  close(isOver: boolean): void {
    if (this.#end('the host closed')) this.#socket.close(isOver ? RUN_OVER : 1012);
  }

  #end(reason: string): boolean {
    if (this.#lost !== undefined) return false;
    this.#lost = new WorkerLost(reason);
    this.#port.close();
    this.cancelCalls(this.#lost);
    return true;
  }
}
