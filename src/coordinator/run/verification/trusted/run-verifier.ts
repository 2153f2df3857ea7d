/** The verifier's side of `wire.ts`: takes one check at a time from a host, and returns the recomputed gradient. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { BandwidthLimiter } from '../../../../exchange/net/bandwidth-limiter.ts';
import type { BaseOffer } from '../../../../exchange/protocol/base-offer.ts';
import { PieceHasher } from '../../../../exchange/protocol/hash.ts';
import type { BaseCache } from '../../../../island/node/storage/base-cache.ts';
import { BaseFiles, MIN_SHARED_BYTES } from '../../../../island/node/storage/base-file.ts';
import { type FetchBaseOptions, fetchBase } from '../../../../island/node/storage/fetch-base.ts';
import { DataRequests } from '../../../../island/node/transport/data-requests.ts';
import type { Route } from '../../../../island/transport/route-search.ts';
import { downloadFormatOf } from '../../../../ml/pytorch/check-job.ts';
import type { PyTorchChoice } from '../../../../ml/pytorch/engine-choice.ts';
import { HelioError } from '../../../../util/errors.ts';
import { bytes as bytesText } from '../../../../util/format.ts';
import { VERSION } from '../../../../util/package.ts';
import type { GradientThread } from '../steps/gradient-thread.ts';
import { decodeCheck, encodeResult, HEARTBEAT_MS, VERIFIER_PATH, VERSION_HEADER, type VerifierCheck } from './wire.ts';

export interface VerifierOptions {
  readonly routes: readonly Route[];
  readonly token: string;
  readonly thread: GradientThread;
  /** The installed Python packages, from which the host knows which runs this machine can check. */
  readonly packages?: readonly string[];
  readonly baseCache: BaseCache;
  readonly fromHub: FetchBaseOptions['fromHub'];
  readonly down: BandwidthLimiter | undefined;
  /** How long the host may stay unreachable. */
  readonly patienceS: number;
  readonly log: (sentence: string) => void;
  readonly signal: AbortSignal;
}

const RETRY_MS = 3_000;
/** An idle engine is ended after this time, which frees its device. */
const REST_AFTER_MS = 600_000;
const REPORT_ATTEMPTS = 3;

/**
 * Recomputes the host's checks until `signal` aborts.
 * @throws HelioError HELIO-4003 or HELIO-4006 if the host refuses this verifier, HELIO-4002 if it stays unreachable
 */
export async function runVerifier(options: VerifierOptions): Promise<void> {
  const verifier = new Verifier(options);
  const interrupt = (): void => void verifier.interrupt();
  options.signal.addEventListener('abort', interrupt);
  try {
    await verifier.run();
  } catch (error) {
    if (!options.signal.aborted) throw error;
  } finally {
    options.signal.removeEventListener('abort', interrupt);
    await verifier.close();
  }
}

class Verifier {
  readonly #options: VerifierOptions;
  readonly #requests: DataRequests;
  #base: { readonly key: string; readonly files: BaseFiles; readonly file: string } | undefined;
  /** The model that the thread's engine holds. */
  #loaded = '';
  /** False after a base did not match its hash. */
  #usesHub = true;

  constructor(options: VerifierOptions) {
    this.#options = options;
    this.#requests = new DataRequests(options.routes, options.down);
  }

  async run(): Promise<void> {
    const { routes, patienceS, thread, packages = [], log, signal } = this.#options;
    let [heardMs, workedMs, refusals, status] = [performance.now(), performance.now(), 0, ''];
    const report = (sentence: string): void => {
      if (sentence !== status) log(sentence);
      status = sentence;
    };
    while (!signal.aborted) {
      if (performance.now() - workedMs > REST_AFTER_MS) await thread.rest();
      let body: ArrayBuffer;
      try {
        body = await (await this.#request(`checks/next?packages=${packages.join(',')}`)).arrayBuffer();
      } catch (error) {
        signal.throwIfAborted();
        // The link may also name other hosts of a cluster, which do not know the token.
        refusals = error instanceof HelioError ? refusals + 1 : 0;
        if (refusals >= routes.length) throw error;
        if (performance.now() - heardMs > 1000 * patienceS) throw unreachable(patienceS, error);
        if (refusals === 0) report('waiting for the host, which does not answer');
        await sleep(RETRY_MS, undefined, { signal });
        continue;
      }
      report('connected as a trusted verifier: this machine recomputes checks, and trains nothing');
      if (body.byteLength > 0) {
        await this.#answer(decodeCheck(body));
        workedMs = performance.now();
      }
      [heardMs, refusals] = [performance.now(), 0];
    }
  }

  async #answer(check: VerifierCheck): Promise<void> {
    const { thread, log, signal } = this.#options;
    const { id, run, model, request } = check;
    const send = (report: object): Promise<boolean> =>
      this.#request(`checks/${id}`, JSON.stringify(report)).then(
        () => true,
        () => false,
      );
    const heartbeat = setInterval(() => void send({ kind: 'working' }), HEARTBEAT_MS);
    const startMs = performance.now();
    let report: object;
    try {
      const loaded = JSON.stringify([model, check.base?.hash]);
      if (loaded !== this.#loaded) await thread.rest();
      this.#loaded = loaded;
      const base = async (pyTorch: PyTorchChoice | undefined) =>
        check.base && { file: await this.#baseFile(check, check.base, pyTorch) };
      report = encodeResult(await thread.gradient(model, base, request));
      log(`recomputed a check of ${run} in ${((performance.now() - startMs) / 1000).toFixed(1)} s`);
    } catch (error) {
      signal.throwIfAborted();
      await thread.rest();
      const why = error instanceof HelioError ? `${error.what} ${error.remedy}` : String(error);
      log(`could not recompute a check of ${run}, so the host does: ${why}`);
      report = { kind: 'failed', why: why.slice(0, 1_000) };
    } finally {
      clearInterval(heartbeat);
    }
    for (let attempt = 1; attempt <= REPORT_ATTEMPTS && !(await send(report)); attempt++)
      await sleep(RETRY_MS, undefined, { signal });
  }

  /** Gets a base as an island does: from the cache, else from the Hub, and the rest from the host. */
  async #baseFile(
    { run, model: { job }, request }: VerifierCheck,
    offer: BaseOffer,
    pyTorch: PyTorchChoice | undefined,
  ): Promise<string> {
    const { baseCache, fromHub, log, signal } = this.#options;
    const { hash, bytes } = offer;
    const format = request.numerics.base;
    // Islands may choose different formats. The original serves them all, unless it is too large to keep.
    const isOnlyFormat = format === job.model.quantization || bytes > baseCache.maxBytes;
    const isQuantized = format !== 'none' && isOnlyFormat && bytes >= MIN_SHARED_BYTES;
    const key = `${hash} ${pyTorch !== undefined && isQuantized ? format : 'none'}`;
    if (this.#base?.key === key) return this.#base.file;
    this.#base?.files.close();
    this.#base = undefined;
    const files = new BaseFiles(baseCache, log);
    try {
      const source = { fromHub: this.#usesHub ? fromHub : () => undefined, isPaused: () => false };
      const inFormat = { ...job, model: { ...job.model, quantization: format } };
      const quantization = pyTorch !== undefined && isQuantized ? await downloadFormatOf(pyTorch, inFormat) : undefined;
      await fetchBase(files, offer, { ...source, quantization, log, signal });
      const file = files.cached(hash) ?? files.cached(hash, 0) ?? files.make(bytes);
      let at = file.heldBytes;
      if (at < bytes) {
        log(`downloading ${bytesText(bytes - at)} of the base model from the host`);
        for await (const piece of (await this.#request(`bases/${run}?from=${at}`)).body!) {
          file.set(piece.subarray(0, bytes - at), at);
          at = Math.min(bytes, at + piece.length);
        }
      }
      const hasher = new PieceHasher();
      if (file.verifiedHash === undefined) hasher.addPrefix(file, bytes);
      const isIntact = (file.verifiedHash ?? (await hasher.end())) === hash;
      file.checked(isIntact ? hash : null);
      this.#usesHub &&= isIntact;
      if (!isIntact) throw new Error('the base model does not match its hash, and will be downloaded again');
      this.#base = { key, files, file: file.file };
      return file.file;
    } catch (error) {
      files.close();
      throw error;
    }
  }

  /** @throws HelioError if the host refuses this verifier, and any other error if a later attempt may succeed */
  async #request(path: string, body?: string): Promise<Response> {
    const { token, signal } = this.#options;
    signal.throwIfAborted();
    const headers = { authorization: `Bearer ${token}`, [VERSION_HEADER]: VERSION };
    const [at, requests] = [`${VERIFIER_PATH}/${path}`, this.#requests];
    const response = await (body === undefined ? requests.get(at, headers) : requests.post(at, headers, body));
    const { status } = response;
    // Any other body is a page of a proxy or a captive portal.
    if (status === 204 || (status === 200 && response.headers.get('content-type') === 'application/octet-stream'))
      return response;
    const { detail, remedy } = (await response.json().catch(() => ({}))) as Record<string, string | undefined>;
    if (![401, 409, 421].includes(status) || detail === undefined) throw new Error(detail ?? `HTTP ${status}`);
    throw new HelioError(
      status === 409 ? 'HELIO-4006' : 'HELIO-4003',
      detail,
      remedy ?? 'Ask the host for a new link.',
    );
  }

  /** Ends the request and the recomputation in progress. */
  async interrupt(): Promise<void> {
    this.#requests.close();
    await this.#options.thread.rest();
  }

  async close(): Promise<void> {
    await this.interrupt();
    this.#base?.files.close();
  }
}

const unreachable = (patienceS: number, cause: unknown): HelioError =>
  new HelioError(
    'HELIO-4002',
    `The host has not answered this verifier for ${patienceS} s (${cause instanceof Error ? cause.message : cause}).`,
    'Its run may have ended. To wait longer, raise --reconnect-timeout.',
  );
