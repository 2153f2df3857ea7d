import type { Socket } from 'node:net';
import path from 'node:path';
import type { WebSocket } from 'ws';
import { minWorkerBytes } from '../../../api/plan/host-size.ts';
import { sliceElementsOf, slicesOf } from '../../../exchange/outer/slices.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { writeServed } from '../../../host/listener/addresses.ts';
import type { HostPort } from '../../../host/listener/port.ts';
import { tryParseJson } from '../../../util/attempt.ts';
import { isSameSecret } from '../../../util/constant-time.ts';
import { freeDiskBytes } from '../../../util/disk-space.ts';
import { HelioError } from '../../../util/errors.ts';
import { bytes, count } from '../../../util/format.ts';
import { VERSION } from '../../../util/package.ts';
import { runArgument } from '../../../util/run-argument.ts';
import { type MergeWorker, type MergeWorkers, WorkerLost } from '../../aggregation/merge-worker.ts';
import { nameIn, runIdentity } from '../../run-folder/run-identity.ts';
import { S3Blobs, s3Options } from '../../store/s3-blobs.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';
import { WorkerConnection } from './connection.ts';
import { workerSecretOf, writeWorkerLink } from './link.ts';
import {
  type Bucket,
  helloSchema,
  OTHER_BUCKET,
  probesOf,
  type Share,
  WORKER_PATH,
  type WorkerAnswer,
} from './protocol.ts';
import { writeWorkersStatus } from './status.ts';

export interface WorkerPoolOptions {
  readonly count: number;
  readonly folder: string;
  readonly job: Job;
  /** s3://BUCKET/PREFIX */
  readonly blobs: string;
  /** Silence after which a worker is replaced. */
  readonly timeoutMs: number;
  /** Tells the operator. A sentence may contain the workers' secret. */
  readonly say: (sentence: string) => void;
}

type PlacedModel = Pick<PreparedRun, 'trainedCount'> & Partial<Pick<PreparedRun, 'fragments'>>;

/** A wrong address must fail the start soon. */
const CHECK_RETRY = { forMs: 10_000 };

/** @throws HelioError HELIO-1006 without a bucket or credentials, HELIO-3006 if the bucket is unusable */
export async function requireBucket(blobs: string | undefined): Promise<string> {
  if (blobs === undefined || !blobs.startsWith('s3://') || !URL.canParse(blobs))
    throw new HelioError(
      'HELIO-1006',
      'Merge workers exchange slices and checkpoints through a bucket, and this run has none.',
      'Add --blobs s3://BUCKET/PREFIX, or omit --merge-workers to merge on this machine.',
    );
  await new S3Blobs(s3Options(blobs, process.env), probesOf({ run: '_' }), CHECK_RETRY).list();
  return blobs;
}

/** The merge workers that have connected to a host. Each takes a place when one is free, and is a spare until then. */
export class WorkerPool {
  readonly #options: WorkerPoolOptions;
  readonly #bucket: Bucket;
  readonly #probes: S3Blobs;
  readonly #secret: string;
  readonly #connections = new Set<WorkerConnection>();
  /** The workers that have passed the probe, each with the function that reports its loss if it has a place. */
  readonly #ready = new Map<WorkerConnection, (() => void) | undefined>();
  /** Wakes the places that wait for a spare. */
  readonly #waiting = new Set<() => void>();
  #lastLoss: string | null = null;
  #isWaitOver = false;
  #ending: 'over' | 'closed' | undefined;

  constructor(options: WorkerPoolOptions) {
    this.#options = options;
    const s3 = s3Options(options.blobs, process.env);
    this.#bucket = {
      url: options.blobs,
      run: runIdentity(options.job.name, options.folder),
      endpoint: s3.publicEndpoint ?? s3.endpoint,
      region: s3.detectRegion === true ? undefined : s3.region,
    };
    this.#probes = new S3Blobs(s3, probesOf(this.#bucket));
    this.#secret = workerSecretOf(options.folder);
  }

  /** Accepts workers on a port, and prints their command. */
  listen(port: HostPort): void {
    const { folder, count: wanted, say } = this.#options;
    const served = port.served(this.#bucket.run, path.basename(folder));
    writeServed(folder, served);
    writeWorkersStatus(folder, { count: wanted, connected: [], lastLoss: null });
    port.listener.attachSocket(WORKER_PATH, (socket, wire, address) => this.#accept(port, socket, wire, address));
    say(`waiting for ${count(wanted, 'merge worker')}; further ones are spares. To start one (keep the link private):`);
    say(`heliotrope worker '${writeWorkerLink(served, this.#secret)}'`);
  }

  /** The places of one session of the run. Each holds at least one slice. */
  placesFor({ trainedCount, fragments = [] }: PlacedModel): MergeWorkers {
    const { folder, job, count: wanted, say } = this.#options;
    const sliceElements = sliceElementsOf(job.outer, fragments);
    const slices = fragments.flatMap(({ elements }) => slicesOf(elements, sliceElements)).length || wanted;
    const places = Math.min(wanted, slices);
    if (places < wanted)
      say(
        `the model has ${count(slices, 'slice')}, so only ${places} of ${wanted} merge workers hold a part of it, and the others are spares; a lower outer.sliceElements spreads it further`,
      );
    // The weights are gathered in a file, from which the result is written.
    const [neededBytes, freeBytes] = [2 * 4 * trainedCount, freeDiskBytes(folder)];
    if (neededBytes > freeBytes)
      say(`saving the result will need ${bytes(neededBytes)} in ${folder}, and only ${bytes(freeBytes)} are free`);
    const values = Math.floor(trainedCount / places);
    return {
      count: places,
      isRemote: true,
      open: (place, signal, onLost) => this.#open({ place, values, ...minWorkerBytes(values) }, signal, onLost),
    };
  }

  /** Why islands cannot join yet, if workers are missing. */
  get shortage(): string | undefined {
    const { count: wanted } = this.#options;
    return this.#waiting.size === 0 ? undefined : `has ${this.#ready.size} of its ${count(wanted, 'merge worker')}`;
  }

  /** From now on, a place without a worker fails the session, so that the host can exit. */
  stopWaiting(): void {
    this.#isWaitOver = true;
    this.#wake();
  }

  /** @param isOver whether the workers exit, instead of waiting for the run to be resumed */
  close(isOver: boolean): void {
    this.#ending ??= isOver ? 'over' : 'closed';
    this.stopWaiting();
    for (const worker of this.#connections) worker.close(isOver);
  }

  #accept({ listener: { guard } }: HostPort, socket: WebSocket, wire: Socket, address: string): void {
    socket.on('error', () => socket.terminate());
    const answer = (message: WorkerAnswer): void => {
      socket.send(JSON.stringify(message));
      if (message.kind !== 'welcome') socket.close(1000);
    };
    // The connection guard limits the time and the bytes until `letIn`.
    socket.once('message', (data: Buffer) => {
      const { data: hello } = helloSchema.safeParse(tryParseJson(data.toString()));
      const run = nameIn(this.#bucket.run);
      if (hello === undefined || !isSameSecret(hello.secret, this.#secret)) {
        guard.refused(address);
        const remedy =
          'Copy the command that this host printed, or print it again: `heliotrope invite RUN --role worker`.';
        return answer({ kind: 'refused', what: 'The link is not that of the run at this address.', remedy });
      }
      if (hello.version !== VERSION) {
        const what = `The host of ${run} has Heliotrope ${VERSION}, and this worker has ${hello.version}.`;
        return answer({ kind: 'refused', what, remedy: `Install version ${VERSION} on the worker.` });
      }
      if (this.#ending !== undefined) return this.#ending === 'over' ? answer({ kind: 'over' }) : socket.close(1012);
      guard.letIn(wire);
      const { timeoutMs } = this.#options;
      answer({ kind: 'welcome', timeoutMs });
      const worker: WorkerConnection = new WorkerConnection(hello.name, socket, timeoutMs, (reason) =>
        this.#lose(worker, reason),
      );
      this.#connections.add(worker);
      this.#admit(worker).catch((error: unknown) => worker.drop(clauseOf(error)));
    });
  }

  async #admit(worker: WorkerConnection): Promise<void> {
    const hash = await worker.call('probe', [this.#bucket]);
    try {
      await this.#probes.get(hash);
    } catch (error) {
      if (!(error instanceof HelioError) || error.code !== 'HELIO-3001') throw error;
      return worker.drop('it writes to another S3 server than the host', OTHER_BUCKET);
    }
    await this.#probes.delete(hash);
    if (worker.isLost) return;
    this.#ready.set(worker, undefined);
    this.#report(`merge worker ${worker.name} connected`);
    this.#wake();
  }

  async #open(share: Share, signal: AbortSignal, onLost: () => void): Promise<MergeWorker> {
    for (;;) {
      signal.throwIfAborted();
      const worker = [...this.#ready].find(([each, placed]) => placed === undefined && !each.isLost)?.[0];
      if (worker === undefined) {
        await this.#change(signal);
        continue;
      }
      this.#ready.set(worker, () => {});
      const threads = await worker.call('open', [share]).catch((error: unknown) => worker.drop(clauseOf(error)));
      if (worker.isLost) continue;
      this.#ready.set(worker, onLost);
      const placed = this.#place(worker, threads ?? 1);
      if (!signal.aborted) return placed;
      await placed.end();
    }
  }

  #place(worker: WorkerConnection, threads: number): MergeWorker {
    let ended: WorkerLost | undefined;
    return {
      threads,
      call: async <T>(method: string, args: readonly unknown[], handOver?: readonly ArrayBuffer[]) => {
        if (ended !== undefined) throw ended;
        return (await worker.call('call', [method, args], handOver)) as T;
      },
      end: async () => {
        if (ended !== undefined) return;
        ended = new WorkerLost('its place was closed');
        if (worker.isLost) return;
        worker.cancelCalls(ended);
        this.#ready.set(worker, () => {});
        await worker.call('close', []).catch((error: unknown) => worker.drop(clauseOf(error)));
        if (worker.isLost) return;
        this.#ready.set(worker, undefined);
        this.#wake();
      },
    };
  }

  /** Resolves when a spare may be available, or `signal` is aborted. */
  async #change(signal: AbortSignal): Promise<void> {
    if (this.#isWaitOver)
      throw new HelioError(
        'HELIO-5001',
        'The host was stopped while it waited for a merge worker.',
        `Committed merges are safe. Resume with \`heliotrope serve --resume ${runArgument(this.#options.folder)}\`.`,
      );
    const { promise, resolve } = Promise.withResolvers<void>();
    const wake = (): void => resolve();
    this.#waiting.add(wake);
    signal.addEventListener('abort', wake);
    await promise;
    signal.removeEventListener('abort', wake);
    this.#waiting.delete(wake);
  }

  #wake(): void {
    for (const wake of this.#waiting) wake();
  }

  #lose(worker: WorkerConnection, reason: string): void {
    const onLost = this.#ready.get(worker);
    this.#ready.delete(worker);
    this.#connections.delete(worker);
    this.#lastLoss = `merge worker ${worker.name} left: ${reason}`;
    this.#report(this.#lastLoss);
    onLost?.();
  }

  #report(news: string): void {
    const { folder, count: wanted, say } = this.#options;
    const connected = [...this.#ready.keys()].map(({ name }) => name);
    const spares = connected.length - wanted;
    say(`${news} (${spares > 0 ? count(spares, 'spare') : `${connected.length} of ${wanted} connected`})`);
    try {
      writeWorkersStatus(folder, { count: wanted, connected, lastLoss: this.#lastLoss });
    } catch (error) {
      say(`Could not save the status of the merge workers: ${String(error)}`);
    }
  }
}

const clauseOf = (error: unknown): string => (error instanceof Error ? error.message : String(error));
