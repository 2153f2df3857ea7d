/** The host's side of `wire.ts`: offers the checks of all its runs to the operator's trusted verifiers. */
import { randomUUID } from 'node:crypto';
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { text } from 'node:stream/consumers';
import { pipeline } from 'node:stream/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import type { BaseOffer } from '../../../../exchange/protocol/base-offer.ts';
import type { Payload } from '../../../../exchange/protocol/frame.ts';
import { GRADIENT_SAMPLES } from '../../../../exchange/protocol/step-checks.ts';
import { Refused } from '../../../../host/listener/refused.ts';
import { orUndefined } from '../../../../util/attempt.ts';
import { VERSION } from '../../../../util/package.ts';
import { sanitized } from '../../../../util/terminal-text.ts';
import type { PreparedRun } from '../../prepare/prepare-run.ts';
import { sharedJob } from '../../prepare/shared-job.ts';
import type { RecomputedGradient } from '../steps/gradient-engine.ts';
import { recomputedModelOf } from '../steps/gradient-thread.ts';
import type { TrustedGradient } from '../steps/host-recomputer.ts';
import { encodeCheck, LONG_POLL_MS, reportSchema, VERIFIER_PATH, VERSION_HEADER } from './wire.ts';

export interface VerifierGrant {
  readonly id: string;
  /** The only run that it may check, or null for all. */
  readonly run: string | null;
}

export interface VerifiersOptions {
  /** Undefined unless the operator has issued this token for a verifier, and it is still valid. */
  readonly grantOf: (token: string) => VerifierGrant | undefined;
  /** Lifts the limits on unauthenticated connections. */
  readonly letIn: (socket: Socket) => void;
  /** Waits until the bandwidth limit allows `bytes` to be sent. */
  readonly pace: (bytes: number) => Promise<void>;
  readonly nowMs: () => number;
  readonly say: (sentence: string) => void;
}

export interface OfferedRun {
  /** The name of the run's folder. */
  readonly name: string;
  readonly prepared: PreparedRun;
  readonly base: { readonly payload: Payload; readonly offer: Promise<BaseOffer> } | null;
  readonly say: (sentence: string) => void;
  /** Aborts when the session ends. */
  readonly ended: AbortSignal;
}

interface Check {
  readonly id: string;
  readonly run: string;
  readonly body: readonly Uint8Array[];
  readonly samples: number;
  /** Set once a verifier has it. `heardMs` is the time of its last heartbeat, or of the last bytes that it read. */
  taken?: { readonly by: string; heardMs: number };
  /** The gradient, or why the verifier has none. */
  result?: RecomputedGradient | string;
}

const SILENCE_MS = 60_000;
/** The time for one check: a fixed part, and the transfer at 2 Mbit/s. The first download of a base may take longer. */
const TIMEOUT = { ms: 900_000, bytesPerMs: 250 };
const MAX_REPORT_BYTES = 65_536;
const CHUNK_BYTES = 2 ** 18;
const POLL_MS = 50;
const ROUTE = new RegExp(`^(GET|POST) ${VERIFIER_PATH}/(checks|bases)/([\\w.-]+)$`);

const mayCheck = ({ run }: VerifierGrant, name: string): boolean => run === null || run === name;

export class Verifiers {
  readonly #options: VerifiersOptions;
  readonly #runs = new Map<string, OfferedRun>();
  readonly #checks = new Set<Check>();
  /** By the ID of its grant: when a verifier last asked for a check, or worked on one that is still wanted. */
  readonly #heard = new Map<string, VerifierGrant & { readonly atMs: number }>();
  /** By the ID of its grant: the Python packages that a verifier has reported. */
  readonly #packages = new Map<string, readonly string[]>();
  #isClosed = false;

  constructor(options: VerifiersOptions) {
    this.#options = options;
  }

  /** @returns a function that asks a verifier for one of the run's gradients */
  offer(run: OfferedRun): TrustedGradient {
    const { name, prepared, base, say, ended } = run;
    this.#runs.set(name, run);
    ended.addEventListener('abort', () => this.#runs.get(name) === run && this.#runs.delete(name));
    let lastFailure = '';
    return async (request, signal) => {
      if (!this.#isPresent(name)) return undefined;
      const [id, samples] = [randomUUID(), Math.min(request.weights.length, GRADIENT_SAMPLES)];
      const model = { ...recomputedModelOf(prepared), job: sharedJob(prepared.job) };
      const body = encodeCheck({ id, run: name, model, base: base && (await base.offer), request });
      const result = await this.#resultOf({ id, run: name, body, samples }, signal);
      const failure = typeof result === 'string' ? result : '';
      if (failure !== '' && failure !== lastFailure)
        say(`the host recomputes a check itself, because the trusted verifier ${failure}`);
      lastFailure = failure;
      return typeof result === 'string' ? undefined : result;
    };
  }

  /** The Python packages of each connected verifier that may check any run. */
  get packages(): readonly (readonly string[])[] {
    return this.#present.filter(({ run }) => run === null).map(({ id }) => this.#packages.get(id) ?? []);
  }

  get #present(): readonly VerifierGrant[] {
    const sinceMs = this.#options.nowMs() - SILENCE_MS;
    return [...this.#heard.values()].filter(({ atMs }) => atMs > sinceMs);
  }

  #isPresent(run: string): boolean {
    return this.#present.some((verifier) => mayCheck(verifier, run));
  }

  async #resultOf(check: Check, signal: AbortSignal): Promise<RecomputedGradient | string> {
    const { nowMs } = this.#options;
    const untilMs = nowMs() + TIMEOUT.ms + check.body.reduce((sum, { length }) => sum + length, 0) / TIMEOUT.bytesPerMs;
    this.#checks.add(check);
    try {
      while (check.result === undefined) {
        const { taken, run } = check;
        if (taken === undefined ? !this.#isPresent(run) : nowMs() - taken.heardMs > SILENCE_MS)
          return 'has disconnected';
        if (nowMs() > untilMs) return 'takes too long';
        await sleep(POLL_MS, undefined, { signal });
      }
      return check.result;
    } finally {
      this.#checks.delete(check);
    }
  }

  /** Handles a request below {@link VERIFIER_PATH}. */
  async answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    try {
      const grant = this.#authenticate(request);
      const { pathname, searchParams } = new URL(request.url!, 'http://localhost');
      const [, method, kind, name] = ROUTE.exec(`${request.method} ${pathname}`) ?? [];
      if (method === 'GET' && kind === 'checks' && name === 'next') {
        this.#packages.set(grant.id, searchParams.get('packages')?.split(',') ?? []);
        return await this.#sendNext(grant, request, response);
      }
      if (method === 'POST' && kind === 'checks') return await this.#receive(grant, name!, request, response);
      const base = method === 'GET' && kind === 'bases' && mayCheck(grant, name!) && this.#runs.get(name!)?.base;
      const from = Number(searchParams.get('from'));
      if (!base || !Number.isInteger(from) || from < 0 || from > base.payload.length) throw notFound();
      await this.#send(response, [base.payload], from);
    } catch (error) {
      if (!(error instanceof Refused)) throw error;
      const { status, code, what: detail, remedy } = error;
      response.writeHead(status, { 'content-type': 'application/problem+json' });
      response.end(JSON.stringify({ type: 'about:blank', title: 'Verifier refused', status, detail, code, remedy }));
    }
  }

  /** Ends the requests that wait for a check. */
  close(): void {
    this.#isClosed = true;
  }

  #authenticate({ headers, socket }: IncomingMessage): VerifierGrant {
    const grant = this.#options.grantOf(headers.authorization?.replace(/^Bearer /, '') ?? '');
    if (grant === undefined)
      throw new Refused(
        401,
        'HELIO-4003',
        "This verifier's link has expired, was revoked, or belongs to another host.",
        'Create another on the host: `heliotrope invite --role verifier`.',
      );
    if (headers[VERSION_HEADER] !== VERSION)
      throw new Refused(
        409,
        'HELIO-4006',
        `The host has Heliotrope ${VERSION}. A verifier with another version could refute honest work.`,
        `Install version ${VERSION} on the verifier.`,
      );
    if (this.#isClosed) throw new Refused(503, 'HELIO-4002', 'The host is shutting down.', 'Try again later.');
    this.#options.letIn(socket);
    return grant;
  }

  #hear(grant: VerifierGrant, check?: Check): void {
    const atMs = this.#options.nowMs();
    this.#heard.set(grant.id, { ...grant, atMs });
    if (check !== undefined) check.taken = { by: grant.id, heardMs: atMs };
  }

  async #sendNext(grant: VerifierGrant, request: IncomingMessage, response: ServerResponse): Promise<void> {
    const { nowMs, say } = this.#options;
    const isNew = nowMs() - (this.#heard.get(grant.id)?.atMs ?? Number.NEGATIVE_INFINITY) > SILENCE_MS;
    this.#hear(grant);
    if (isNew) say(`a trusted verifier has connected (token ${grant.id}), and recomputes the checks of rented islands`);
    // A new verifier learns at once that it is accepted.
    for (const untilMs = nowMs() + (isNew ? 0 : LONG_POLL_MS); nowMs() < untilMs; await sleep(POLL_MS)) {
      if (response.destroyed || this.#isClosed) break;
      const check = [...this.#checks].find(({ run, taken }) => taken === undefined && mayCheck(grant, run));
      if (check === undefined) continue;
      // The grant may have been revoked during the wait.
      this.#authenticate(request);
      this.#hear(grant, check);
      if (!(await this.#send(response, check.body, 0, () => this.#hear(grant, check))))
        check.result ??= 'has disconnected';
      return;
    }
    if (response.destroyed) this.#heard.delete(grant.id);
    else response.writeHead(204, { 'cache-control': 'no-store' }).end();
  }

  async #receive(grant: VerifierGrant, id: string, request: IncomingMessage, response: ServerResponse): Promise<void> {
    const isSmall = Number(request.headers['content-length']) <= MAX_REPORT_BYTES;
    const body = isSmall ? await text(request).catch(() => '') : '';
    const check = [...this.#checks].find((each) => each.id === id && each.taken?.by === grant.id);
    if (check === undefined) throw notFound();
    this.#hear(grant, check);
    const report = orUndefined(() => reportSchema.parse(JSON.parse(body)));
    if (report?.kind === 'failed') check.result = `has failed: ${sanitized(report.why.slice(0, 300))}`;
    else if (report?.kind === 'gradient' && report.gradient.length === check.samples)
      check.result = { gradient: report.gradient, lossSum: report.lossSum[0]! };
    else if (report?.kind !== 'working') check.result = 'has sent a malformed result';
    response.writeHead(204).end();
  }

  /** @param from an offset in the only part @returns whether all was sent */
  async #send(response: ServerResponse, parts: readonly Payload[], from: number, onProgress?: () => void) {
    const { pace } = this.#options;
    const bytes = parts.reduce((sum, { length }) => sum + length, -from);
    response.setTimeout(SILENCE_MS, () => response.destroy());
    response.writeHead(200, {
      'content-type': 'application/octet-stream',
      'content-length': bytes,
      'cache-control': 'no-store',
    });
    async function* chunks(): AsyncGenerator<Uint8Array> {
      for (const part of parts)
        for (let at = from; at < part.length; at += CHUNK_BYTES) {
          const chunk = part.subarray(at, Math.min(part.length, at + CHUNK_BYTES));
          await pace(chunk.length);
          onProgress?.();
          yield chunk;
        }
    }
    return pipeline(chunks, response).then(
      () => true,
      () => false,
    );
  }
}

const notFound = (): Refused =>
  new Refused(404, 'HELIO-1005', 'The host has no such check or base for this verifier.', 'Ask for the next check.');
