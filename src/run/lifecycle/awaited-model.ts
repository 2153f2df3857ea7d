import { renameSync, rmSync } from 'node:fs';
import type { IncomingMessage, ServerResponse } from 'node:http';
import path from 'node:path';
import { MODEL_AWAITED, RefusedForNow } from '../../protocol/refusal.ts';
import { HelioError } from '../../util/errors.ts';
import { removeLocalToken, writeLocalToken } from '../folder/admin-token.ts';
import { adminTokenOf, runIdentity } from '../folder/run-identity.ts';
import { runKeyOf } from '../folder/run-key.ts';
import { standingLink } from '../network/addresses.ts';
import type { HostPort } from '../network/port.ts';
import { givenModelIn, matchedModelIn, prepareExternal } from '../prepare/external/prepare-external.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';
import type { AwaitedRun } from './open-run.ts';
import { announcedOf, Refused, receiveModel } from './receive-model.ts';
import { type DescriptionAnswer, partIn, requireInvited, takeDescription } from './take-description.ts';

/** When islands are to ask again: while nobody gives the model, and while one does. */
const AGAIN_S = 3;
const GIVEN_AGAIN_S = 10;
const LONGEST_TIMER_MS = 2 ** 31 - 1;

/** A run that has all but its model, which its first island gives: `PUT /v1/runs/RUN/model`, a safetensors file. */
export class AwaitedModel {
  /** A link that islands join with: the first of them is told what is missing. */
  readonly invitation: string;
  readonly #opened: AwaitedRun;
  readonly #port: HostPort;
  readonly #run: string;
  readonly #hostKey: string;
  readonly #patienceMs: number;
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
    this.#patienceMs = Math.min(LONGEST_TIMER_MS, 1000 * waitS);
    this.#wait();
  }

  /** @param waitS how long an island is waited for */
  static async begin(opened: AwaitedRun, port: HostPort, waitS: number): Promise<AwaitedModel> {
    const { folder, awaits } = opened;
    const run = runIdentity(awaits.name, folder);
    const identity = await runKeyOf(folder);
    // Commands on this machine ask for the run with it.
    adminTokenOf(folder);
    if (port.isAnnounced) removeLocalToken(folder);
    else writeLocalToken(folder);
    // A process that was killed leaves what it had received.
    rmSync(partIn(folder), { force: true });
    const link = await standingLink(folder, port.served(run, path.basename(folder)), identity);
    return new AwaitedModel(opened, port, run, identity.publicKey, link, waitS);
  }

  /** The run with its model; undefined when it is not awaited here any more. Rejects with HELIO-5001 when patience is over. */
  get given(): Promise<PreparedRun | undefined> {
    return this.#given.promise;
  }

  /** What an island is told that looks for the run. */
  get absence(): HelioError {
    return new RefusedForNow(
      `The run ${this.#opened.awaits.name} awaits its model from its first island${this.#isReceiving ? ', which sends it now' : ''}.`,
      'A PyTorch island gives it by itself: docs/pytorch.md.',
      this.#isReceiving ? GIVEN_AGAIN_S : AGAIN_S,
      MODEL_AWAITED,
    );
  }

  /** The wait is over here, and goes on where the run is resumed. */
  end(): void {
    clearTimeout(this.#timer);
    removeLocalToken(this.#opened.folder);
    this.#given.resolve(undefined);
  }

  /** Takes the parameters of an island that was invited, and does not describe its model. @throws Refused why not: the run waits on */
  take(request: IncomingMessage): Promise<void> {
    const { folder, awaits } = this.#opened;
    return this.#receive(request, async () => {
      const part = partIn(folder);
      try {
        const announced = await announcedOf(request, folder);
        this.#port.listener.expectBody(request.socket);
        await receiveModel(request, announced, part);
        const prepared = prepareGiven(awaits, folder, part);
        // Left by a host that was killed before it had accepted a description.
        rmSync(matchedModelIn(folder), { force: true });
        renameSync(part, givenModelIn(folder));
        this.#begin(prepared);
      } finally {
        rmSync(part, { force: true });
      }
    });
  }

  /** The same for an island that describes its model. */
  describe(request: IncomingMessage): Promise<DescriptionAnswer> {
    const { folder, awaits } = this.#opened;
    return this.#receive(request, () =>
      takeDescription(request, {
        job: awaits,
        folder,
        dataFolder: folder,
        config: undefined,
        isOpen: () => true,
        expectBody: () => this.#port.listener.expectBody(request.socket),
        begin: (prepared) => this.#begin(prepared),
      }),
    );
  }

  #begin(prepared: PreparedRun): void {
    this.#hasModel = true;
    this.#given.resolve(prepared);
  }

  /** One island at a time; the run's timeout stops meanwhile. */
  async #receive<T>(request: IncomingMessage, receive: () => Promise<T>): Promise<T> {
    await requireInvited(request, this.#hostKey, this.#run);
    if (this.#isReceiving) throw anotherIslandSends();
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
    const late = new HelioError(
      'HELIO-5001',
      `No island gave the model of ${name} within ${this.#patienceMs / 1000} s.`,
      `Wait for one again: \`heliotrope serve --resume ${path.basename(this.#opened.folder)}\`; or name the weights in the run file: model.weights.`,
    );
    this.#timer = setTimeout(() => this.#given.reject(late), this.#patienceMs).unref();
  }
}

export const anotherIslandSends = (): Refused =>
  new Refused(
    409,
    MODEL_AWAITED,
    'Another island sends the model at this moment.',
    'Join as soon as it is there.',
    GIVEN_AGAIN_S,
  );

/** Everything that is wrong with it shows before it is the run's. */
function prepareGiven(job: AwaitedRun['awaits'], folder: string, place: string): PreparedRun {
  try {
    return prepareExternal(job, folder, { place, origin: 'parameters' });
  } catch (error) {
    if (!(error instanceof HelioError)) throw error;
    throw new Refused(422, error.code, error.what.replaceAll(place, 'The model'), error.remedy);
  }
}

/** How long whoever was refused may go on sending: some read an answer only after that. */
const SENDS_ON_MS = 10_000;

/** Answers an island that gives a model: 201, 200 with the answer to a description, or a problem (RFC 9457). */
export async function answerGift(
  request: IncomingMessage,
  response: ServerResponse,
  taking: Promise<DescriptionAnswer | undefined>,
): Promise<void> {
  try {
    const answer = await taking;
    if (answer === undefined) response.writeHead(201).end();
    else response.writeHead(200, { 'content-type': 'application/json' }).end(JSON.stringify(answer));
  } catch (error) {
    if (!(error instanceof Refused)) throw error;
    const { status, code, what, remedy, retryAfterS } = error;
    if (!request.complete) setTimeout(() => request.complete || request.destroy(), SENDS_ON_MS).unref();
    response.writeHead(status, {
      'content-type': 'application/problem+json',
      ...(retryAfterS === undefined ? {} : { 'retry-after': String(retryAfterS) }),
    });
    response.end(JSON.stringify({ type: 'about:blank', title: 'Not taken', status, detail: what, code, remedy }));
  }
}
