import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { WebSocket } from 'ws';
import type { Served } from '../../host/listener/addresses.ts';
import { HostPort, type PortOptions } from '../../host/listener/port.ts';
import type { Incoming } from '../../island/core/platform.ts';
import { BaseFiles } from '../../island/node/storage/base-file.ts';
import { openWebSocket } from '../../island/node/transport/web-socket-wire.ts';
import { ReconnectingConnection } from '../../island/transport/reconnecting-connection.ts';
import type { Route } from '../../island/transport/route-search.ts';
import { HelioError } from '../../util/errors.ts';
import { fragmentsIn } from '../outer/fragments/fragments.ts';
import { unmergedProgressSetting } from '../outer/round-properties.ts';
import { contentHash } from '../protocol/hash.ts';
import { helloText, type Identity } from '../protocol/identity.ts';
import { runInvitedTo } from '../protocol/invitation.ts';
import type { CoordinatorMessage } from '../protocol/messages.ts';
import { isFinal, refusal } from '../protocol/refusal.ts';
import type { SumRequest } from '../protocol/relay.ts';
import { readJob } from '../protocol/run-file/job.ts';
import type { Job } from '../protocol/run-file/run-file.ts';
import { agreedVersion, OLDEST_PROTOCOL, PROTOCOL_VERSION } from '../protocol/versions.ts';
import { IslandPipe } from './island-pipe.ts';
import { PayloadCache } from './payload-cache.ts';
import { Region } from './region.ts';
import { RegionAverager } from './regional-averaging.ts';
import { RelayData } from './relay-data.ts';

export interface RelayOptions
  extends Pick<PortOptions, 'host' | 'port' | 'announced' | 'proxies' | 'origins' | 'tls' | 'onFault' | 'say'> {
  readonly name: string;
  readonly identity: Identity;
  readonly software: string;
  /** The invitation token, which admits both the relay and its islands. */
  readonly invitation: string;
  /** The run's name in links. */
  readonly run: string;
  readonly routes: readonly Route[];
  readonly patienceS: number;
  /** Merges per round for the relay's islands, including the global merge. */
  readonly merges: number;
  /** Folder for the relay's certificate and cached training data. */
  readonly folder: string;
  readonly cacheBytes: number;
}

const POLL_MS = 1_000;
const FINAL_REPORTS_MS = 30_000;

/** State that exists only while connected to the coordinator. */
interface Link {
  readonly token: string;
  readonly region: Region;
  readonly shelf: PayloadCache;
  readonly averages: RegionAverager;
}

/**
 * A regional relay. Islands connect to it as they would to the coordinator, which still tracks each of them. The relay
 * downloads each merged fragment once for all its islands, and uploads their updates as one average.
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
  #cache: PayloadCache | undefined;
  #averages: RegionAverager | undefined;
  #link: Link | undefined;
  #isClosing = false;
  #isOver = false;
  /** Called once, when the coordinator first admits the relay. */
  #onAdmitted: (() => void) | undefined;

  private constructor(options: RelayOptions, port: HostPort) {
    this.#options = options;
    this.#port = port;
    const { run, routes, folder, cacheBytes, patienceS, say } = options;
    this.#data = new RelayData({ folder: path.join(folder, 'pieces'), mostBytes: cacheBytes, run, routes, say });
    const { sink } = this.#bases;
    // Do not log the coordinator's expected disconnect at the end of the run.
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

  /** @throws HelioError HELIO-4001 if the port is in use */
  static async open(options: RelayOptions): Promise<Relay> {
    const port = await HostPort.open({
      ...options,
      front: async (_, response) => {
        response.writeHead(404, { 'content-type': 'text/plain; charset=utf-8' });
        response.end('This is a relay for a Heliotrope run. The run’s web pages are served by its host.\n');
      },
      absent: () => undefined,
    });
    return new Relay(options, port);
  }

  /** The addresses at which islands reach this relay. */
  get served(): Served {
    return this.#port.served(this.#options.run, this.#options.run);
  }

  /**
   * Relays until the run ends or the relay is closed.
   * @param onAdmitted called once the coordinator has admitted the relay; islands cannot join before that
   * @throws HelioError HELIO-4002 if the coordinator stays unreachable, HELIO-4003 if it refuses the relay, HELIO-4006
   * if it is too old
   */
  async run(onAdmitted: () => void = () => {}): Promise<void> {
    this.#onAdmitted = onAdmitted;
    for (;;) {
      const item = await this.#connection.next(POLL_MS);
      if (item === null) return;
      if (item !== 'timeout') await this.#handle(item);
      if (this.#isOver) return this.#awaitFinalReports();
    }
  }

  /** Gives the islands time to receive `stop` and send their final reports. */
  async #awaitFinalReports(): Promise<void> {
    const untilMs = performance.now() + FINAL_REPORTS_MS;
    while (this.#pipes.size > 0 && performance.now() < untilMs) await sleep(50);
  }

  /** Serves the liveness and readiness probes, and training data for islands. */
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
    this.#onLost();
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
        return this.#onLost();
      case 'told':
        return this.#onMessage(item.message);
      case 'received': {
        const { content, payload, sink, hash } = item;
        if ((content.kind === 'global' || content.kind === 'merged') && !this.#region!.renew(content, payload))
          return this.#resync();
        return this.#cache!.put({ content, payload: sink ?? payload, hash });
      }
    }
  }

  async #onMessage(message: CoordinatorMessage): Promise<void> {
    switch (message.kind) {
      case 'challenge':
        return this.#greet(message);
      case 'welcome': {
        const { outer } = readJob(message.job).job;
        requireRegional(this.#options.merges, outer);
        const fragments = fragmentsIn(message.manifest);
        this.#region = new Region(fragments, outer);
        this.#averages = new RegionAverager(fragments, () => performance.now());
        this.#cache = new PayloadCache(this.#region, (hash) => this.#connection.send({ kind: 'fetch', hash }));
        this.#onAdmitted?.();
        this.#onAdmitted = undefined;
        return;
      }
      case 'relaying':
        this.#link = { token: message.token, region: this.#region!, shelf: this.#cache!, averages: this.#averages! };
        // Tell the coordinator that the relay is ready: the model, sent before this message, has fully arrived.
        this.#connection.send({ kind: 'ready', restored: null });
        return this.#options.say('the coordinator accepted this relay: islands can now join');
      case 'sum':
        return this.#sum(message);
      case 'stop':
        this.#isOver = true;
        return;
      case 'missing':
        return this.#cache?.missing(message.hash);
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
        "The coordinator's version does not support relays.",
        'Upgrade Heliotrope on the host. Until then, islands must join it directly.',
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
    // Upload in the background while further messages are handled.
    this.#connection.transfer(packed, 0).catch((error: unknown) => this.#options.onFault(error, 'sending a sum'));
  }

  /** Reconnects to resynchronize, because a missing version makes all later deltas unusable. */
  #resync(): void {
    this.#onLost();
    this.#connection.sleep();
    this.#connection.awaken();
  }

  /** Disconnects the region's islands, which fail over to another route until the relay is back. */
  #onLost(): void {
    this.#link = undefined;
    this.#cache?.close();
    this.#region?.close();
    this.#averages?.close();
    for (const pipe of this.#pipes)
      pipe.close(1012, this.#isClosing ? 'the relay was stopped' : 'the relay lost its connection to the coordinator');
  }

  #accept(socket: WebSocket, wire: Socket): void {
    const link = this.#link;
    if (link === undefined || this.#isClosing) {
      socket.on('error', () => socket.terminate());
      const what = 'This relay has no connection to the coordinator.';
      socket.send(JSON.stringify(refusal(new HelioError('HELIO-4013', what, 'The island will try another route.'))));
      return socket.close(1013, 'no coordinator');
    }
    const revokes: (() => void)[] = [];
    const pipe = new IslandPipe({
      ...link,
      merges: this.#options.merges,
      socket,
      wire,
      // This connection carries only control messages.
      route: { ...this.#connection.route, streams: 1 },
      admitted: () => this.#port.listener.guard.letIn(wire),
      offered: (token) => revokes.push(this.#data.offered(token)),
    });
    this.#pipes.add(pipe);
    socket.once('close', () => {
      this.#pipes.delete(pipe);
      for (const revoke of revokes) revoke();
    });
  }
}

/** @throws HelioError HELIO-1006 if the run depends on each island's own trajectory, which regional averaging alters */
function requireRegional(merges: number, { strategy, ...outer }: Job['outer']): void {
  const keeps = unmergedProgressSetting(outer);
  if (merges === 1 || (keeps === undefined && strategy !== 'scaffold')) return;
  throw new HelioError(
    'HELIO-1006',
    `--merges ${merges} is incompatible with this run's outer.${keeps ?? 'strategy: scaffold'}, which depends on each island's own trajectory.`,
    'Start the relay without --merges: its islands then take part only in the global merge.',
  );
}
