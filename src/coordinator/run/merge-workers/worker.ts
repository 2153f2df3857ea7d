/**
 * A merge worker's process: dials the host, and merges a share of the slices in threads. It keeps nothing that the
 * bucket lacks, so it may be killed at any time.
 */
import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { OTHER_CERTIFICATE } from '../../../island/node/transport/route-errors.ts';
import { openWebSocket } from '../../../island/node/transport/web-socket-wire.ts';
import type { Wire } from '../../../island/transport/coordinator-socket.ts';
import {
  type ConnectionEnd,
  describeRoute,
  type Route,
  type RouteError,
  RouteSearch,
} from '../../../island/transport/route-search.ts';
import { explainAllocationFailure, requireMemory } from '../../../ml/engine/machine-memory.ts';
import { tryParseJson } from '../../../util/attempt.ts';
import { requireDiskSpace } from '../../../util/disk-space.ts';
import { type ErrorCode, HelioError } from '../../../util/errors.ts';
import { compact } from '../../../util/format.ts';
import { VERSION } from '../../../util/package.ts';
import { answerCalls, notify } from '../../../util/remote-calls.ts';
import type { MergeWorker } from '../../aggregation/merge-worker.ts';
import { buffersIn } from '../../aggregation/slice-calls.ts';
import { hashOf } from '../../store/blobs.ts';
import { S3Blobs } from '../../store/s3-blobs.ts';
import { s3OptionsOf } from './bucket.ts';
import type { WorkerLink } from './link.ts';
import {
  answerSchema,
  type Bucket,
  ClonePort,
  OTHER_BUCKET,
  probesOf,
  RUN_OVER,
  type Share,
  WORKER_PATH,
  type WorkerCalls,
} from './protocol.ts';
import { openShare } from './share-threads.ts';

export interface MergeWorkerOptions {
  readonly link: WorkerLink;
  readonly name: string;
  /** For optimizer state and pending uploads. Its files are deleted as soon as they are open. */
  readonly folder: string;
  /** How long to retry while the host is unreachable. */
  readonly reconnectS: number;
  readonly environment: NodeJS.ProcessEnv;
  readonly say: (sentence: string) => void;
  readonly signal: AbortSignal;
}

/** Failures of this machine. The worker exits, and another takes its place. */
const FATAL: readonly ErrorCode[] = ['HELIO-1006', 'HELIO-2003', 'HELIO-3002', 'HELIO-3003', 'HELIO-3004'];
const PROBE_RETRY_MS = 10_000;
const MORE_WORKERS = 'or restart the host with more --merge-workers.';

const otherBucket = (): HelioError =>
  new HelioError(
    'HELIO-3006',
    'The host cannot read what this worker has written, so they use different S3 servers.',
    "Set AWS_ENDPOINT_URL to the host's S3 server, or unset it to take the host's address.",
  );

/**
 * Works until the run is over or `signal` is aborted.
 * @throws HelioError if the host refuses or stays unreachable, or this machine lacks memory, disk or the bucket
 */
export async function runMergeWorker(options: MergeWorkerOptions): Promise<'over' | 'stopped'> {
  const { link, say, signal } = options;
  const routes = link.addresses.map(
    (address): Route => ({
      url: `${link.secure ? 'wss' : 'ws'}://${address}${WORKER_PATH}`,
      fingerprint: link.fingerprint,
      localAddress: undefined,
    }),
  );
  const search = new RouteSearch(routes, options.reconnectS, performance.now());
  let hasWorked = false;
  let hasTold = false;
  while (!signal.aborted) {
    const { route } = search;
    const session = new Session(options, route, search.connectMs(performance.now()), hasWorked);
    const ended = await session.ended;
    if (ended === 'over') return 'over';
    if (signal.aborted) break;
    hasWorked ||= session.hasReachedBucket;
    const delayMs = search.after(ended, performance.now());
    if (delayMs === null) throw search.unreachable;
    if (ended.joinedMs !== null || !hasTold)
      say(`no connection to ${describeRoute(route)} (${ended.why}); retrying. ${ended.remedy ?? ''}`.trim());
    hasTold = true;
    await sleep(delayMs, undefined, { signal }).catch(() => {});
  }
  return 'stopped';
}

/** One connection to the host. The slices do not outlast it: the host has given their place to another worker by then. */
class Session implements WorkerCalls {
  /** Rejects if trying again cannot help. */
  readonly ended: Promise<ConnectionEnd | 'over'>;
  hasReachedBucket = false;
  readonly #options: MergeWorkerOptions;
  readonly #wire: Wire;
  /** Whether an earlier connection worked, so that the link and the credentials are known to be right. */
  readonly #hasWorked: boolean;
  #port: ClonePort | undefined;
  #bucket: Bucket | undefined;
  #slices: MergeWorker | undefined;
  #timeoutMs = 0;
  #joinedMs: number | null = null;
  #outcome: RouteError | HelioError | 'over' | undefined;

  constructor(options: MergeWorkerOptions, route: Route, connectMs: number, hasWorked: boolean) {
    const { link, name, signal } = options;
    this.#options = options;
    this.#hasWorked = hasWorked;
    const closed = Promise.withResolvers<void>();
    const timer = setTimeout(() => this.#port ?? this.#end({ why: 'timed out', remedy: undefined }), connectMs);
    const stop = (): void => this.#wire.terminate();
    signal.addEventListener('abort', stop);
    this.#wire = openWebSocket(route, {
      opened: () => {
        // The certificate has been checked by now.
        if (this.#outcome === undefined)
          this.#wire.send(JSON.stringify({ secret: link.secret, version: VERSION, name }));
      },
      message: (data) => this.#receive(data),
      failed: (error) => this.#end(this.#explain(error, route)),
      notBefore: () => {},
      closed: (code) => {
        if (code === RUN_OVER) this.#outcome = 'over';
        if (code === OTHER_BUCKET) this.#outcome = otherBucket();
        clearTimeout(timer);
        signal.removeEventListener('abort', stop);
        closed.resolve();
      },
    });
    this.ended = closed.promise.then(() => this.#conclude());
  }

  async probe(bucket: Bucket): Promise<string> {
    const { environment, say } = this.#options;
    const bytes = randomBytes(32);
    const probes = new S3Blobs(s3OptionsOf(bucket, environment), probesOf(bucket), { forMs: PROBE_RETRY_MS });
    await probes.put(hashOf(bytes), bytes);
    this.#bucket = bucket;
    this.hasReachedBucket = true;
    say('connected; waiting for slices');
    return hashOf(bytes);
  }

  async open({ place, values, memoryBytes, diskBytes }: Share): Promise<number> {
    const { folder, environment, say } = this.#options;
    requireMemory({
      task: 'This merge worker',
      parameters: values,
      residentBytes: memoryBytes,
      allocatedBytes: memoryBytes,
      remedy: `Use a machine with more memory, ${MORE_WORKERS}`,
    });
    requireDiskSpace('the optimizer state', diskBytes, folder, `Name a larger disk in --state, ${MORE_WORKERS}`);
    const slices = openShare(
      { bucket: this.#bucket!, environment: { ...environment }, folder, values },
      { timeoutMs: this.#timeoutMs, say, onLost: (why) => this.#end({ why, remedy: undefined }) },
    );
    this.#slices = slices;
    say(`merging share ${place + 1}, about ${compact(values)} parameters`);
    return slices.threads!;
  }

  async call(method: string, args: readonly unknown[]): Promise<unknown> {
    if (this.#slices === undefined) throw new Error('The merge worker has given up its slices.');
    return this.#slices.call(method, args, args.flatMap(buffersIn));
  }

  async close(): Promise<void> {
    const slices = this.#slices;
    this.#slices = undefined;
    await slices?.end();
  }

  #receive(data: string | Uint8Array): void {
    if (this.#outcome !== undefined) return;
    try {
      if (this.#port !== undefined) return this.#port.receive(data);
      const answer = answerSchema.parse(tryParseJson(String(data)));
      if (answer.kind === 'welcome') this.#serve(answer.timeoutMs);
      else this.#end(answer.kind === 'over' ? 'over' : new HelioError('HELIO-4003', answer.what, answer.remedy));
    } catch (error) {
      this.#end(explainAllocationFailure(error) ?? { why: "the host's message could not be read", remedy: undefined });
    }
  }

  #serve(timeoutMs: number): void {
    this.#joinedMs = performance.now();
    this.#timeoutMs = timeoutMs;
    this.#port = new ClonePort(this.#wire, timeoutMs, () => this.#end({ why: 'no heartbeat', remedy: undefined }));
    const calls: WorkerCalls = {
      probe: (bucket) => this.#guarded(this.probe(bucket)),
      open: (share) => this.#guarded(this.open(share)),
      call: (method, args) => this.#guarded(this.call(method, args)),
      close: () => this.close(),
    };
    answerCalls(this.#port, calls, (_, result) => buffersIn(result), ['call']);
  }

  /** A failure of this machine must not fail the run. The host is told before the call is answered, and gives it up. */
  async #guarded<T>(work: Promise<T>): Promise<T> {
    try {
      return await work;
    } catch (thrown) {
      const error = explainAllocationFailure(thrown) ?? thrown;
      if (!(error instanceof HelioError) || this.#outcome !== undefined) throw error;
      const isOutage = error.code === 'HELIO-3006';
      if (!isOutage && !FATAL.includes(error.code)) throw error;
      const mayPass = isOutage && (this.#hasWorked || this.hasReachedBucket);
      this.#outcome = mayPass ? { why: error.what, remedy: undefined } : error;
      notify(this.#port!, error.message);
      this.#wire.close(1011);
      throw error;
    }
  }

  /** Errors of a link that has never worked are final. */
  #explain(error: RouteError, route: Route): RouteError | HelioError {
    if (this.#hasWorked || this.#options.link.addresses.length > 1) return error;
    const at = describeRoute(route);
    if (error === OTHER_CERTIFICATE)
      return new HelioError(
        'HELIO-4003',
        `The certificate of ${at} does not match the fingerprint in the link.`,
        'Print the current link on the host: `heliotrope invite RUN --role worker`.',
      );
    return error.status !== 404
      ? error
      : new HelioError(
          'HELIO-4003',
          `The host at ${at} uses no merge workers.`,
          'Start it with `heliotrope serve RUN.yaml --merge-workers N --blobs s3://BUCKET`, and use the link that it prints.',
        );
  }

  #end(outcome: RouteError | HelioError | 'over'): void {
    this.#outcome ??= outcome;
    this.#wire.terminate();
  }

  async #conclude(): Promise<ConnectionEnd | 'over'> {
    this.#port?.close();
    this.#outcome ??= { why: 'the connection closed', remedy: undefined };
    const outcome = this.#outcome;
    await this.close();
    if (outcome instanceof HelioError) throw outcome;
    if (outcome === 'over') return outcome;
    const joinedMs = this.#joinedMs;
    return { ...outcome, joinedMs, heardMs: joinedMs && performance.now(), silent: false, retryAfterS: null };
  }
}
