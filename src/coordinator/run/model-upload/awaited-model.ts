import { rmSync } from 'node:fs';
import type { IncomingMessage, ServerResponse } from 'node:http';
import path from 'node:path';
import { MODEL_AWAITED, RefusedForNow } from '../../../exchange/protocol/refusal.ts';
import { defaultInvitationLink } from '../../../host/listener/addresses.ts';
import type { HostPort } from '../../../host/listener/port.ts';
import { Refused } from '../../../host/listener/refused.ts';
import { HelioError } from '../../../util/errors.ts';
import { runArgument } from '../../../util/run-argument.ts';
import { adminTokenOf } from '../../run-folder/admin-token.ts';
import { runIdentity } from '../../run-folder/run-identity.ts';
import { runKeyOf } from '../../run-folder/run-key.ts';
import type { AwaitedRun } from '../lifecycle/open-run.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';
import {
  type DescriptionAnswer,
  type ModelMatcher,
  partIn,
  requireInvited,
  takeDescription,
} from './model-description.ts';

/** Retry delays for islands: while no island is uploading the model, and while one is. */
const RETRY_AFTER_S = 3;
const UPLOADING_RETRY_AFTER_S = 10;
const MAX_TIMER_MS = 2 ** 31 - 1;

/** A run that waits for its first island to upload the model as a safetensors file (`POST /v1/runs/RUN/model`). */
export class AwaitedModel {
  /** The invitation link. The first island to use it is asked for the model. */
  readonly invitation: string;
  readonly #opened: AwaitedRun;
  readonly #port: HostPort;
  readonly #run: string;
  readonly #hostKey: string;
  readonly #timeoutMs: number;
  readonly #given = Promise.withResolvers<PreparedRun | undefined>();
  #timer: NodeJS.Timeout | undefined;
  #isReceiving = false;
  #hasModel = false;

  private constructor(opened: AwaitedRun, port: HostPort, run: string, hostKey: string, link: string, waitS: number) {
    this.#opened = opened;
    this.#port = port;
    this.#run = run;
    this.#hostKey = hostKey;
    this.invitation = link;
    this.#timeoutMs = Math.min(MAX_TIMER_MS, 1000 * waitS);
    this.#wait();
  }

  /** @param waitS how long to wait for an island */
  static async begin(opened: AwaitedRun, port: HostPort, waitS: number): Promise<AwaitedModel> {
    const { folder, awaits } = opened;
    const run = runIdentity(awaits.name, folder);
    const identity = await runKeyOf(folder);
    // Creates the operator token, which local CLI commands need.
    adminTokenOf(folder);
    // A killed process may have left a partial upload.
    rmSync(partIn(folder), { force: true });
    const link = await defaultInvitationLink(folder, port.served(run, path.basename(folder)), identity);
    return new AwaitedModel(opened, port, run, identity.publicKey, link, waitS);
  }

  /** Resolves with the prepared run, or with undefined after {@link end}. Rejects with HELIO-5001 on timeout. */
  get given(): Promise<PreparedRun | undefined> {
    return this.#given.promise;
  }

  /** The error returned to an island that connects before the model is uploaded. */
  get absence(): HelioError {
    return new RefusedForNow(
      `The run ${this.#opened.awaits.name} is waiting for its first island to upload the model${this.#isReceiving ? ' (upload in progress)' : ''}.`,
      'A Python island uploads it automatically. See docs/guides/pytorch.md.',
      this.#isReceiving ? UPLOADING_RETRY_AFTER_S : RETRY_AFTER_S,
      MODEL_AWAITED,
    );
  }

  /** Stops waiting in this process. A resumed run waits again. */
  end(): void {
    clearTimeout(this.#timer);
    this.#given.resolve(undefined);
  }

  /** @throws Refused if the model is rejected; the run keeps waiting */
  describe(request: IncomingMessage, match?: ModelMatcher): Promise<DescriptionAnswer> {
    const { folder, awaits } = this.#opened;
    return this.#receive(request, () =>
      takeDescription(request, {
        job: awaits,
        folder,
        dataFolder: folder,
        config: undefined,
        isOpen: () => true,
        match,
        expectBody: () => this.#port.listener.expectBody(request.socket),
        begin: (prepared) => this.#begin(prepared),
      }),
    );
  }

  #begin(prepared: PreparedRun): void {
    this.#hasModel = true;
    this.#given.resolve(prepared);
  }

  /** Accepts one upload at a time. The timeout is suspended during an upload. */
  async #receive<T>(request: IncomingMessage, receive: () => Promise<T>): Promise<T> {
    await requireInvited(request, this.#hostKey, this.#run, this.#opened.folder);
    if (this.#isReceiving) throw uploadInProgressError();
    this.#isReceiving = true;
    clearTimeout(this.#timer);
    try {
      return await receive();
    } finally {
      this.#isReceiving = this.#hasModel;
      if (!this.#hasModel) this.#wait();
    }
  }

  #wait(): void {
    const { name } = this.#opened.awaits;
    const timeout = new HelioError(
      'HELIO-5001',
      `No island uploaded the model of ${name} within ${this.#timeoutMs / 1000} s.`,
      `Wait again with \`heliotrope serve --resume ${runArgument(this.#opened.folder)}\`, or set model.weights in the run file.`,
    );
    this.#timer = setTimeout(() => this.#given.reject(timeout), this.#timeoutMs).unref();
  }
}

export const uploadInProgressError = (): Refused =>
  new Refused(
    409,
    MODEL_AWAITED,
    'Another island is uploading the model.',
    'Join when the upload has finished.',
    UPLOADING_RETRY_AFTER_S,
  );

/** How long a rejected client may keep sending. Some clients read the response only after sending the whole body. */
const DRAIN_TIMEOUT_MS = 10_000;

/** Responds to a model upload: 200 with the answer, or a problem document (RFC 9457). */
export async function handleModelUpload(
  request: IncomingMessage,
  response: ServerResponse,
  upload: Promise<DescriptionAnswer>,
): Promise<void> {
  try {
    const answer = await upload;
    response.writeHead(200, { 'content-type': 'application/json' }).end(JSON.stringify(answer));
  } catch (error) {
    if (!(error instanceof Refused)) throw error;
    const { status, code, what, remedy, retryAfterS } = error;
    if (!request.complete) setTimeout(() => request.complete || request.destroy(), DRAIN_TIMEOUT_MS).unref();
    response.writeHead(status, {
      'content-type': 'application/problem+json',
      ...(retryAfterS === undefined ? {} : { 'retry-after': String(retryAfterS) }),
    });
    response.end(JSON.stringify({ type: 'about:blank', title: 'Upload rejected', status, detail: what, code, remedy }));
  }
}
