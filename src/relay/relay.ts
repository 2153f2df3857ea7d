import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { WebSocket } from 'ws';
import type { Incoming } from '../island/host.ts';
import { BaseFiles } from '../island/node/base-file.ts';
import { openWebSocket } from '../island/node/web-socket-wire.ts';
import { ReconnectingConnection } from '../island/reconnecting-connection.ts';
import type { Route } from '../island/route-search.ts';
import { fragmentsIn } from '../outer/fragments.ts';
import type { Content, Sink } from '../protocol/frame.ts';
import { contentHash } from '../protocol/hash.ts';
import { helloText, type Identity } from '../protocol/identity.ts';
import { runInvitedTo } from '../protocol/invitation.ts';
import { readJob } from '../protocol/job.ts';
import type { CoordinatorMessage } from '../protocol/messages.ts';
import { isFinal, refusal } from '../protocol/refusal.ts';
import type { SumRequest } from '../protocol/relay.ts';
import type { Job } from '../protocol/run-file.ts';
import { agreedVersion, OLDEST_PROTOCOL, PROTOCOL_VERSION } from '../protocol/versions.ts';
import type { Served } from '../run/network/addresses.ts';
import { HostPort, type PortOptions } from '../run/network/port.ts';
import { HelioError } from '../util/errors.ts';
import { Averages } from './averages.ts';
import { IslandPipe } from './island-pipe.ts';
import { Shelf } from './payload-cache.ts';
import { Region } from './region.ts';
import { RelayData } from './relay-data.ts';

export interface RelayOptions
  extends Pick<PortOptions, 'host' | 'port' | 'announced' | 'origins' | 'tls' | 'onFault' | 'say'> {
  readonly name: string;
  readonly identity: Identity;
  readonly software: string;
  /** What lets it in, and its islands as well. */
  readonly invitation: string;
  /** The run, as links name it. */
  readonly run: string;
  /** To the coordinator. */
  readonly routes: readonly Route[];
  readonly patienceS: number;
  /** How often its islands average in a round, the merge of all regions included. */
  readonly merges: number;
  /** Where its certificate is, and data of the run. */
  readonly folder: string;
  readonly cacheBytes: number;
}

const LOOK_MS = 1_000;
const LAST_WORDS_MS = 30_000;

/** What there is while the coordinator is there. */
interface Link {
  readonly token: string;
  readonly region: Region;
  readonly shelf: Shelf;
  readonly averages: Averages;
}

/**
 * The relay of a region: its islands connect here as they would to the coordinator, who knows them all. What is merged comes here once for all of them, and their updates leave as
 * one average.
 */
export class Relay {
  readonly #options: RelayOptions;
  readonly #port: HostPort;
  readonly #connection: ReconnectingConnection;
  readonly #data: RelayData;
  readonly #pipes = new Set<IslandPipe>();
  readonly #bases = new BaseFiles();
  readonly #detach: () => void;
  #region: Region | undefined;
  #shelf: Shelf | undefined;
  #averages: Averages | undefined;
  #link: Link | undefined;
  #isClosing = false;
  #isOver = false;
  /** To be told that the coordinator has let it in, until it was. */
  #letIn: (() => void) | undefined;

  private constructor(options: RelayOptions, port: HostPort) {
    this.#options = options;
    this.#port = port;
    const { run, routes, folder, cacheBytes, patienceS, say } = options;
    this.#data = new RelayData({ folder: path.join(folder, 'pieces'), mostBytes: cacheBytes, run, routes, say });
    const sink = ({ kind }: Content, bytes: number): Sink =>
      kind === 'base' ? this.#bases.make(bytes) : new Uint8Array(bytes);
    // When the run is over the coordinator ends the connection: nobody looks for it then.
    const log = (sentence: string): void => {
      if (!this.#isOver) say(sentence);
    };
    this.#connection = new ReconnectingConnection({ openWire: openWebSocket, routes, patienceS, log, sink, isFinal });
    this.#detach = port.listener.attach([run, runInvitedTo(options.invitation) ?? run], {
      knows: (request: IncomingMessage) => this.#data.knows(request),
      request: (request, response) => this.#answer(request, response),
      socket: (socket, wire) => this.#accept(socket, wire),
      turnedAway: () => {},
    });
  }

  /** @throws HelioError HELIO-4001 when the port is in use */
  static async open(options: RelayOptions): Promise<Relay> {
    const port = await HostPort.open({
      ...options,
      front: async (_, response) => {
        response.writeHead(404, { 'content-type': 'text/plain; charset=utf-8' });
        response.end('This is a relay of a Heliotrope run. Its pages are at the run’s host.\n');
      },
      absent: () => undefined,
    });
    return new Relay(options, port);
  }

  /** Where islands of its region reach it. */
  get served(): Served {
    return this.#port.served(this.#options.run, this.#options.run);
  }

  /**
   * Passes on until the run is over, or it is closed.
   *
   * @param letIn called once the coordinator has let it in: before, islands would join it in vain
   * @throws HelioError HELIO-4002 when the coordinator stays away, HELIO-4003 when it takes no relay, HELIO-4006 when it is of an earlier version
   */
  async run(letIn: () => void = () => {}): Promise<void> {
    this.#letIn = letIn;
    for (;;) {
      const item = await this.#connection.next(LOOK_MS);
      if (item === null) return;
      if (item !== 'timeout') await this.#handle(item);
      if (this.#isOver) return this.#lastWords();
    }
  }

  /** Islands hear from the coordinator that the run is over, and hand in what they still have to say. */
  async #lastWords(): Promise<void> {
    const untilMs = performance.now() + LAST_WORDS_MS;
    while (this.#pipes.size > 0 && performance.now() < untilMs) await sleep(50);
  }

  /** Whoever watches over it learns whether it lives, and whether islands may come; its islands get their data. */
  async #answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const isReady = request.url === '/healthz' || this.#link !== undefined;
    if (request.url !== '/healthz' && request.url !== '/readyz') return this.#data.answer(request, response);
    response.writeHead(isReady ? 200 : 503, { 'content-type': 'text/plain' });
    response.end(isReady ? 'ok\n' : 'no connection to the coordinator\n');
  }

  async close(): Promise<void> {
    if (this.#isClosing) return;
    this.#isClosing = true;
    this.#connection.send({ kind: 'leaving', reason: 'stopped by its owner' });
    this.#lost();
    this.#connection.close();
    this.#detach();
    await this.#port.close();
    this.#data.close();
    this.#bases.close();
  }

  async #handle(item: Incoming): Promise<void> {
    switch (item.kind) {
      case 'connected':
        return;
      case 'lost':
        return this.#lost();
      case 'told':
        return this.#told(item.message);
      case 'received': {
        const { content, payload, sink, hash } = item;
        if ((content.kind === 'global' || content.kind === 'merged') && !this.#region!.renew(content, payload))
          return this.#beginAnew();
        return this.#shelf!.put({ content, payload: sink ?? payload, hash });
      }
    }
  }

  async #told(message: CoordinatorMessage): Promise<void> {
    switch (message.kind) {
      case 'challenge':
        return this.#greet(message);
      case 'welcome': {
        const { outer } = readJob(message.job).job;
        requireRegional(this.#options.merges, outer);
        const fragments = fragmentsIn(message.manifest);
        this.#region = new Region(fragments, outer);
        this.#averages = new Averages(fragments, () => performance.now());
        this.#shelf = new Shelf(this.#region, (hash) => this.#connection.send({ kind: 'fetch', hash }));
        this.#letIn?.();
        this.#letIn = undefined;
        return;
      }
      case 'relaying':
        this.#link = { token: message.token, region: this.#region!, shelf: this.#shelf!, averages: this.#averages! };
        // All that was sent before is here, also over a thin link.
        this.#connection.send({ kind: 'ready', restored: null });
        return this.#options.say('the coordinator knows this relay: islands may come');
      case 'sum':
        return this.#sum(message);
      case 'stop':
        this.#isOver = true;
        return;
      case 'missing':
        return this.#shelf?.missing(message.hash);
      case 'refused':
        throw new HelioError(
          'HELIO-4003',
          `The coordinator refused this relay (${message.code}): ${message.what}`,
          message.remedy,
        );
      default:
        return;
    }
  }

  async #greet(message: CoordinatorMessage & { readonly kind: 'challenge' }): Promise<void> {
    const { protocol, oldest = protocol, nonce, run, relays } = message;
    const own = { protocol: PROTOCOL_VERSION, oldest: OLDEST_PROTOCOL };
    agreedVersion(own, { protocol, oldest }, 'coordinator');
    if (relays !== true || run === undefined)
      throw new HelioError(
        'HELIO-4006',
        'The coordinator is of a version that knows no relays.',
        'Install a newer Heliotrope there; until then islands join it themselves.',
      );
    const { name, identity, invitation, software } = this.#options;
    const signature = await identity.sign(helloText(nonce, run, name));
    const key = identity.publicKey;
    this.#connection.send({ kind: 'relay', ...own, name, key, signature, invitation, software, statistics: true });
  }

  async #sum(request: SumRequest): Promise<void> {
    const { fragment, session } = request;
    const encoded = await this.#region?.sum(request);
    if (encoded === undefined) return this.#connection.send({ kind: 'unsummed', fragment, session });
    const { codec, payload } = encoded;
    const packed = {
      content: { kind: 'sum', fragment, session, codec } as const,
      payload,
      hash: await contentHash(payload),
    };
    // Sending goes on beside what comes next.
    this.#connection.transfer(packed, 0).catch((error: unknown) => this.#options.onFault(error, 'sending a sum'));
  }

  /** A version is missing, and with it what all later ones differ from. */
  #beginAnew(): void {
    this.#lost();
    this.#connection.sleep();
    this.#connection.awaken();
  }

  /** Islands of the region go on by another way, until this relay is connected again. */
  #lost(): void {
    this.#link = undefined;
    this.#shelf?.close();
    this.#region?.close();
    this.#averages?.close();
    for (const pipe of this.#pipes)
      pipe.close(1012, this.#isClosing ? 'the relay was stopped' : 'the relay has lost the coordinator');
  }

  #accept(socket: WebSocket, wire: Socket): void {
    const link = this.#link;
    if (link === undefined || this.#isClosing) {
      socket.on('error', () => socket.terminate());
      const what = 'This relay has no connection to the coordinator.';
      socket.send(JSON.stringify(refusal(new HelioError('HELIO-4013', what, 'The island tries another way.'))));
      return socket.close(1013, 'no coordinator');
    }
    const forgets: (() => void)[] = [];
    const pipe = new IslandPipe({
      ...link,
      merges: this.#options.merges,
      socket,
      wire,
      // Words alone go over it.
      route: { ...this.#connection.route, streams: 1 },
      admitted: () => this.#port.listener.guard.letIn(wire),
      offered: (token) => forgets.push(this.#data.offered(token)),
    });
    this.#pipes.add(pipe);
    socket.once('close', () => {
      this.#pipes.delete(pipe);
      for (const forget of forgets) forget();
    });
  }
}

/**
 * Averages within a round change where an island is, and not what its round is.
 *
 * @throws HelioError HELIO-1006 where the run keeps track of that as well
 */
function requireRegional(merges: number, { strategy, ...outer }: Job['outer']): void {
  const keeps = (['carryOver', 'exactOverlap', 'oneStepDelay'] as const).find((name) => outer[name]);
  if (merges === 1 || (keeps === undefined && strategy !== 'scaffold')) return;
  throw new HelioError(
    'HELIO-1006',
    `--merges ${merges} does not go with this run's outer.${keeps ?? 'strategy: scaffold'}, which reckons with the way that each island went.`,
    'Start the relay without --merges: its islands are merged with all others.',
  );
}
