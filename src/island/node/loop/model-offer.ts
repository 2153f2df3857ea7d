/** Gives a run without a model the loop's own: its description, and the tensors that the host lacks. */
import { createHash } from 'node:crypto';
import { createReadStream, rmSync, statSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import path from 'node:path';
import { pipeline } from 'node:stream/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import { z } from 'zod';
import { orUndefined } from '../../../util/attempt.ts';
import { ERROR_CODES, type ErrorCode, HelioError } from '../../../util/errors.ts';
import { makeFolder } from '../../../util/files.ts';
import { integer } from '../../../util/format.ts';
import { openRequest } from '../../../util/http/transport.ts';
import { sanitized } from '../../../util/terminal-text.ts';
import type { ReconnectingConnection } from '../../transport/reconnecting-connection.ts';
import type { Route } from '../../transport/route-search.ts';
import { whenPinned } from '../transport/data-requests.ts';
import type { Disclosure } from './disclosure.ts';
import type { LoopChannel } from './loop-channel.ts';

const answerSchema = z.object({
  state: z.enum(['open', 'incomplete', 'taken', 'settled']),
  weights: z.boolean().optional(),
  config: z.string().optional(),
  secure: z.boolean().optional(),
  missing: z.array(z.string()).default([]),
});
/** `busy`: another island is uploading its model. */
type Answer = z.output<typeof answerSchema> | { readonly state: 'busy' | 'unreachable' };

const problemSchema = z.object({ code: z.string(), detail: z.string(), remedy: z.string() });

/** The host may hash all of its weights before it responds. */
const TIMEOUT_MS = 600_000;
const RETRY_MS = 1_000;
const MAX_FAILED_OFFERS = 5;
/** A response may list every tensor of the model. */
const MAX_ANSWER_BYTES = 2 ** 27;

export interface ModelOfferOptions {
  readonly channel: LoopChannel;
  readonly disclosure: Disclosure;
  readonly invitation: string | null;
  /** Where the loop writes what is uploaded. */
  readonly file: string;
  say(sentence: string): void;
}

export class ModelOffer {
  readonly #options: ModelOfferOptions;
  #failures = 0;

  constructor(options: ModelOfferOptions) {
    this.#options = options;
  }

  /**
   * Sends the description if this is the run's first island. The WebSocket is closed meanwhile.
   *
   * @param isAwaited whether the host has refused the island, because the run has no model
   * @returns whether the island connects again
   * @throws HelioError the host's error, if it rejects the model
   */
  async offer(connection: ReconnectingConnection, isAwaited: boolean): Promise<boolean> {
    const { route } = connection;
    if (isAwaited) connection.sleep();
    let answer = await this.#post(route, undefined);
    this.#failures = answer.state === 'unreachable' ? this.#failures + 1 : 0;
    const isBlocked = this.#failures >= MAX_FAILED_OFFERS;
    if (!isAwaited && (answer.state === 'settled' || isBlocked)) return false;
    if (isBlocked)
      throw new HelioError(
        'HELIO-4002',
        'The run waits for its model, but the host does not answer the request that uploads it.',
        'A proxy may pass only WebSockets. Let it pass POST requests too, or join from another network first.',
      );
    connection.sleep();
    if (answer.state === 'open') answer = await this.#describe(route, answer);
    if (answer.state === 'taken') this.#options.say("the run has started with this island's model");
    else if (answer.state !== 'settled') await sleep(RETRY_MS);
    connection.awaken();
    return true;
  }

  /** Sends the description, then again with the tensors that the host is missing. */
  async #describe(route: Route, open: z.output<typeof answerSchema>): Promise<Answer> {
    const { channel, disclosure, file, say } = this.#options;
    const isProtected = disclosure.isProtected(open.secure === true);
    const weights = { are_named: open.weights === true, config: open.config ?? null, is_protected: isProtected };
    makeFolder(path.dirname(file));
    try {
      await channel.call('write_description', file, weights, []);
      const first = await this.#post(route, file);
      if (first.state !== 'incomplete') return first;
      say(`uploading ${integer(first.missing.length)} tensors of this model that the run does not have`);
      await channel.call('write_description', file, weights, first.missing);
      if (isProtected) say('initial weights are sent without masks or noise, so they must not depend on your data');
      const second = await this.#post(route, file);
      if (second.state === 'unreachable') say('the model upload failed; retrying');
      return second;
    } finally {
      rmSync(file, { force: true });
    }
  }

  /** Without a file, only asks whether the run accepts a description. */
  async #post(route: Route, file: string | undefined): Promise<Answer> {
    const { status, body } = await this.#request(route, file).catch(() => ({ status: 503, body: undefined }));
    this.#options.channel.left.throwIfAborted();
    const { data: answer } = answerSchema.safeParse(body);
    if (status === 200 && answer !== undefined) return answer;
    if (status === 409) return { state: 'busy' };
    const { data: problem } = problemSchema.safeParse(body);
    if (problem === undefined || status >= 500 || [408, 429].includes(status)) return { state: 'unreachable' };
    const code = Object.hasOwn(ERROR_CODES, problem.code) ? (problem.code as ErrorCode) : 'HELIO-4003';
    throw new HelioError(code, sanitized(problem.detail), sanitized(problem.remedy));
  }

  async #request({ url, fingerprint }: Route, file: string | undefined): Promise<{ status: number; body: unknown }> {
    const hash = createHash('sha256');
    if (file !== undefined) await pipeline(createReadStream(file), hash);
    const request = openRequest(new URL(url.replace(/^ws/, 'http').replace(/\/island$/, '/model')), {
      method: 'POST',
      timeout: TIMEOUT_MS,
      signal: this.#options.channel.left,
      ...(fingerprint !== undefined && { rejectUnauthorized: false, agent: false }),
      headers: {
        authorization: `Bearer ${this.#options.invitation ?? ''}`,
        'content-length': file === undefined ? 0 : statSync(file).size,
        'content-type': 'application/octet-stream',
        'repr-digest': `sha-256=:${hash.digest('base64')}:`,
      },
    });
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      request.on('response', resolve).on('error', reject);
      whenPinned(request, fingerprint, () =>
        file === undefined ? request.end() : pipeline(createReadStream(file), request).catch(reject),
      );
    });
    const chunks: Buffer[] = [];
    let bytes = 0;
    for await (const chunk of response as AsyncIterable<Buffer>) {
      bytes += chunk.length;
      if (bytes <= MAX_ANSWER_BYTES) chunks.push(chunk);
      else break;
    }
    request.destroy();
    return { status: response.statusCode!, body: orUndefined(() => JSON.parse(Buffer.concat(chunks).toString())) };
  }
}
