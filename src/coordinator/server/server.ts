import { AsyncLocalStorage } from 'node:async_hooks';
import { randomBytes } from 'node:crypto';
import type { Socket } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { getRequestListener } from '@hono/node-server';
import type { WebSocket } from 'ws';
import { closeAll } from '../../net/close-all.ts';
import { messageLimit } from '../../net/limits.ts';
import type { Listener } from '../../net/listener.ts';
import type { Traffic } from '../../net/traffic-counter.ts';
import type { Reception } from '../../protocol/frame.ts';
import type { LinkQuality } from '../../protocol/link-quality.ts';
import type { IslandMessage } from '../../protocol/messages.ts';
import { refusal } from '../../protocol/refusal.ts';
import { isExternal } from '../../protocol/run-file/external.ts';
import { LEFT_AFTER_REVIEW } from '../../protocol/standing.ts';
import { HelioError } from '../../util/errors.ts';
import { backIn } from '../absence.ts';
import { isNews } from '../adaptive-compression.ts';
import { requireMasking } from '../admission.ts';
import type { Effect } from '../events.ts';
import { islandOf } from '../roster.ts';
import type { RunEnergy } from '../run-energy.ts';
import { downlinkNews, mayBeSlow } from '../slow-downlinks.ts';
import type { RunSettings, RunState } from '../state.ts';
import { Butterfly } from './butterfly.ts';
import { ContributionReceiver } from './contribution-receiver.ts';
import { type EffectContext, EffectRunner } from './effect-runner.ts';
import { EnergyNow } from './energy-now.ts';
import { EnergyPlanner, type PlanView } from './energy-planner.ts';
import { faultOf, unexplained } from './fault.ts';
import { Handshake, OWN_VERSIONS } from './handshake.ts';
import { httpSide, type JoinRequest } from './http.ts';
import { lastWords } from './last-words.ts';
import { StateMachine } from './logged-state-machine.ts';
import { RunMetrics } from './metrics.ts';
import type { ServerOptions } from './options.ts';
import { type Machine, newPeer, type Peer } from './peer.ts';
import { Peers } from './peers.ts';
import { readMessage } from './read-message.ts';
import { readiness } from './readiness.ts';
import { Receipts } from './receipts.ts';
import { Relays } from './relays.ts';
import { saveState } from './save-state.ts';
import { SecureSums } from './secure-sums.ts';
import { DataDesk } from './shard-server.ts';
import { offerForReader } from './table-readers.ts';
import { offerForTextReader } from './text-readers.ts';
import { AskedMoments } from './work-checks.ts';

export type Ending = Effect & { readonly kind: 'end' };

/** A connection that sends no hello within this time is closed. */
const HELLO_MS = 10_000;
/** The WebSocket close code for "service restart". */
const SERVICE_RESTART = 1012;

/** Runs share a port, so callbacks are bound to their run's async context, which attributes errors to the right run. */
const own = AsyncLocalStorage.bind;

/** Carries events from sockets to the pure machine, and its effects back. */
export class RunServer {
  readonly #options: ServerOptions;
  readonly #peers: Peers;
  readonly #energy: EnergyNow;
  readonly #listener: Listener;
  /** Its connections at the port. */
  readonly #sockets = new Set<WebSocket>();
  readonly #detach: () => void;
  readonly #handshake: Handshake;
  readonly #ended = Promise.withResolvers<Ending>();
  readonly #machine: StateMachine;
  readonly #effectRunner: EffectRunner;
  readonly #receiver: ContributionReceiver;
  readonly #receipts: Receipts;
  readonly #secureSums: SecureSums;
  readonly #butterfly: Butterfly;
  readonly #relays: Relays;
  readonly #askedMoments: AskedMoments;
  readonly #metrics: RunMetrics;
  readonly #dataDesk: DataDesk;
  /** Where the run file asks for a plan. */
  readonly #planner: EnergyPlanner | undefined;

  private constructor(options: ServerOptions, listener: Listener) {
    this.#options = options;
    this.#peers = new Peers(options, {
      isIsland: (name) => islandOf(this.#machine.state.islands, name) !== undefined,
      left: (island, reason, because) => {
        this.#askedMoments.forget(island);
        this.#machine.take({ kind: 'left', island, reason, because });
      },
      relays: () => this.#relays.connections,
    });
    this.#energy = new EnergyNow(options);
    this.#listener = listener;
    this.#metrics = new RunMetrics(options.run, () => ({
      state: this.#machine.state,
      connections: this.#sockets.size,
      strangers: listener.guard.strangers,
      traffic: () => this.#peers.traffic.all(),
      links: () => [...this.links.values()],
      energy: () => this.energy,
    }));
    this.#secureSums = new SecureSums(options, {
      state: () => this.#machine.state,
      peer: (island) => this.#peers.of(island),
      take: (event) => this.#machine.take(event),
    });
    this.#butterfly = new Butterfly(options, {
      state: () => this.#machine.state,
      peer: (island) => this.#peers.of(island),
      take: (event) => this.#machine.take(event),
    });
    const context: EffectContext = {
      secureSums: this.#secureSums,
      butterfly: this.#butterfly,
      relays: () => this.#relays,
      peer: (island) => this.#peers.of(island),
      record: (record) => {
        this.#planner?.saw(record, options.settings.outer.fragments);
        options.onRecord(record, this.trafficOf);
      },
      logProgress: () => this.#machine.logProgress(options.nowMs()),
      dataFor: ({ name, key, capabilities }) =>
        offerForTextReader(
          offerForReader(this.#dataDesk.offerTo(name!, key), options, capabilities),
          options,
          capabilities,
        ),
      ended: (effect) => this.#ended.resolve(effect),
      failed: (error) => this.#fail(error),
      overrun: (peer) => {
        this.#peers.forget(peer, 'merges arrive much faster than it can download them', 'thin-downlink');
        peer.socket.terminate();
      },
      unsent: (peer, error) => {
        this.#fault(error, `sending to ${peer.name}`);
        peer.socket.terminate();
      },
    };
    this.#planner = EnergyPlanner.of(options, {
      state: () => this.#machine.state,
      record: context.record,
      peer: context.peer,
    });
    this.#receipts = new Receipts(options);
    this.#effectRunner = new EffectRunner(options, context, this.#metrics, this.#receipts);
    this.#relays = new Relays(options, this.#effectRunner, this.#receipts, {
      state: () => this.#machine.state,
      take: (event) => this.#machine.take(event),
      refuse: (peer, error) => this.#refuse(peer, error),
      letIn: ({ wire }) => listener.guard.letIn(wire),
      ended: (name) => this.#peers.relayEnds(name),
      peer: (island) => this.#peers.of(island),
    });
    const elements = options.aggregation.fragments.reduce((sum, fragment) => sum + fragment.elements, 0);
    this.#askedMoments = new AskedMoments(elements);
    this.#receiver = new ContributionReceiver(options, this.#effectRunner, this.#receipts, {
      secureSums: this.#secureSums,
      butterfly: this.#butterfly,
      askedMoments: this.#askedMoments,
      relaySums: this.#relays.sums,
      refute: (island, reason) => this.#machine.take({ kind: 'offended', island, reason, bans: true }),
      state: () => this.#machine.state,
      take: (peer, event) => {
        if (this.#peers.of(event.island) === peer) this.#machine.take(event);
      },
    });
    const { run, settings, version, adminToken } = options;
    this.#dataDesk = new DataDesk({
      run,
      secret: adminToken,
      source: options.data,
      files: options.dataFiles,
      shards: options.job.islands,
      state: () => this.#machine.state,
      isSending: () => this.#peers.isAnySending,
      up: options.up,
      nowMs: options.nowMs,
    });
    const app = httpSide({
      version,
      run,
      steps: settings.steps,
      adminToken,
      isAdminToken: options.isAdminToken,
      state: () => this.#machine.state,
      machines: () => this.machines,
      links: () => this.links,
      relays: () => this.#relays.list,
      metrics: this.#metrics,
      joinRequests: () => this.#handshake.joinRequests,
      answerJoinRequest: (island, letIn, key) => this.answerJoinRequest(island, letIn, key),
      isHost: (socket) => listener.guard.letIn(socket),
      ready: readiness(options),
      settings,
      energy: () => this.energy,
      factors: options.job.energy,
      host: {
        state: () => this.#machine.state,
        revoke: (invitation, islands) => this.#machine.take({ kind: 'revoked', invitation, islands }),
        receipts: (island) => options.store.receipts(island),
      },
      codes: options.codes,
      plan: () => this.plan,
    });
    this.#handshake = new Handshake(options, {
      state: () => this.#machine.state,
      arrives: (peer, leaseMs) => this.#arrives(peer, leaseMs),
      isThere: (peer) => this.#peers.isThere(peer),
      take: (event) => this.#machine.take(event),
      waits: (peer, forMs) => listener.guard.waits(peer.wire, forMs),
      mayAsk: ({ address }) => listener.guard.mayAsk(address),
      refuse: (peer, error) => this.#refuse(peer, error),
      failed: (error) => this.#machine.suspended || this.#fail(error),
    });
    this.#machine = new StateMachine(options, {
      perform: ({ effects, ...rest }) =>
        this.#effectRunner.add(effects.map((effect) => ({ effect, ...rest, newestPeer: this.#peers.newest }))),
      failed: (error) => this.#fail(error),
      beforeTick: () => {
        this.#planner?.tick();
        this.#peers.expire();
        this.#relays.expire();
        for (const [name, peer] of this.#peers.sending) this.#tellLink(peer, name);
        if (mayBeSlow(options.settings.outer)) this.#tellDownlinks();
      },
      arriving: (fragment) => this.#peers.arriving(fragment),
    });
    const answer = getRequestListener(app.fetch, { overrideGlobalObjects: false });
    this.#detach = listener.attach([options.run, ...(options.names ?? [])], {
      knows: (request) => this.#dataDesk.islandOf(request) !== undefined,
      request: own(
        this.#dataDesk.orElse(
          async (request, response) => void (await answer(request, response)),
          (socket) => listener.guard.letIn(socket),
        ),
      ),
      socket: own((socket, wire, address) => this.#accept(socket, wire, address)),
      turnedAway: (why) => this.#metrics.turnedAway.inc({ why }),
    });
  }

  /** Islands reach the run at this port from now on, which others may share. */
  static begin(options: ServerOptions, listener: Listener): RunServer {
    const server = new RunServer(options, listener);
    if (options.recoveredMs !== undefined) server.#machine.take({ kind: 'recovered', trainedMs: options.recoveredMs });
    return server;
  }

  /** The port that it listens on. */
  get port(): number {
    return this.#listener.port;
  }

  get settings(): RunSettings {
    return this.#options.settings;
  }

  get state(): RunState {
    return this.#machine.state;
  }

  /** Resolves when the run is over. */
  get ended(): Promise<Ending> {
    return this.#ended.promise;
  }

  /** The connected islands that will download the result when the run has finished. */
  get resultFetchers(): readonly { readonly island: string; readonly key: string }[] {
    return [...this.#peers.islands].flatMap((island) => {
      const peer = this.#peers.of(island);
      return peer?.capabilities.includes('result') === true ? [{ island, key: peer.key }] : [];
    });
  }

  /** What it counts, for Prometheus. */
  get metrics(): RunMetrics {
    return this.#metrics;
  }

  get joinRequests(): readonly JoinRequest[] {
    return this.#handshake.joinRequests;
  }

  /** Bytes exchanged with one island over all its connections. */
  readonly trafficOf = (island: string): Traffic => this.#peers.trafficOf(island);

  /** The run ends with this as its cause: an error of its own that nobody caught. */
  fail(error: unknown): void {
    this.#fail(error);
  }

  /**
   * Resolves once the newest merge is validated, so that the report of an interrupted host describes the model that it
   * saves. It gives up after one heartbeat timeout, or when no island can validate.
   */
  async validateNewest(): Promise<void> {
    const { merges } = this.state;
    const untilMs = this.#options.nowMs() + this.settings.leaseMs;
    const isWaiting = (): boolean => this.state.lastLossMerges < merges && this.#options.nowMs() < untilMs;
    while (isWaiting()) {
      // A merge can overtake a validation, which is then dropped.
      if (this.state.evaluation === null) this.#machine.take({ kind: 'validation-requested' });
      if (this.state.evaluation === null || this.state.islands.training.size === 0) return;
      await sleep(50);
    }
  }

  requestStop(): void {
    this.#machine.take({ kind: 'stop-requested' });
  }

  /** Bytes exchanged with each island over all its connections. */
  get traffic(): ReadonlyMap<string, Traffic> {
    return this.#peers.traffic.byIsland();
  }

  /** Bytes exchanged with relays, and under names that are no island's. */
  get otherTraffic(): Traffic {
    return this.#peers.traffic.others();
  }

  /** Undefined where none is made. */
  get plan(): PlanView | undefined {
    return this.#planner?.view;
  }

  /** What the run has used and emitted so far. */
  get energy(): RunEnergy {
    return this.#energy.of(this.#machine.state, this.#peers.traffic.all());
  }

  /** What the links of islands that are connected carry. */
  get links(): ReadonlyMap<string, LinkQuality> {
    const { islands } = this.#machine.state;
    return new Map(
      [...this.#peers.links].map(([name, link]) => [name, { ...link, thin: islandOf(islands, name)?.thin }]),
    );
  }

  /** What each island computes with, or computed with when it was last there. */
  get machines(): ReadonlyMap<string, Machine> {
    return this.#peers.machines;
  }

  /** Another process has the run: islands look for it at once, whatever is still waited for here. */
  abandon(why: HelioError): void {
    this.#detach();
    void closeAll(this.#sockets, SERVICE_RESTART);
    this.#fail(why);
  }

  /** Ends this process's part in good order: what was decided is done and committed, and islands look for the next one. */
  async suspend(): Promise<void> {
    await this.#finishWork();
    await saveState(this.#options, this.#machine);
    await this.#options.store.flush();
    await this.close(SERVICE_RESTART);
  }

  /** Nobody trains until the run goes on; to be said before it is suspended. */
  pause(): void {
    this.#peers.tell({ kind: 'paused' });
  }

  /** After the run ends, waits briefly for the final reports of islands with an energy log. */
  async lastWords(): Promise<void> {
    const keepsBooks = (name: string): boolean => islandOf(this.#machine.state.islands, name)?.energy !== undefined;
    await lastWords(() => [...this.#peers.islands].some(keepsBooks));
    this.#machine.logProgress(this.#options.nowMs());
    await this.#options.store.flush();
  }

  /** Stops deciding, and carries out what was decided. */
  async #finishWork(): Promise<void> {
    this.#machine.suspend();
    await this.#effectRunner.settled();
    await this.#receipts.settled();
  }

  async close(code = 1000): Promise<void> {
    await this.#finishWork();
    this.#machine.stop();
    this.#butterfly.close();
    this.#detach();
    await closeAll(this.#sockets, code);
  }

  /**
   * Lets an island in that asks to join, or not.
   *
   * @param key the beginning of its key, where several ask under one name
   * @returns whether there was one
   * @throws HelioError HELIO-4003 when the name alone does not say which
   */
  answerJoinRequest(island: string, letIn: boolean, key?: string): boolean {
    return this.#handshake.answer(island, letIn, key);
  }

  #accept(socket: WebSocket, wire: Socket, address: string): void {
    const { nowMs, up } = this.#options;
    const nonce = randomBytes(24).toString('base64url');
    const reception: Reception = {
      most: (content) => this.#receiver.mostBytes(content),
      keeps: (content) => this.#receiver.begins(peer, content),
    };
    const peer = newPeer(socket, wire, address, { nonce, reception, up, nowMs: nowMs() });
    const timer = setTimeout(() => socket.close(1008, 'no hello'), HELLO_MS);
    const { run, job, settings } = this.#options;
    const model = isExternal(job) ? { model: 'external' } : {};
    const secure = settings.outer.secureAggregation === undefined ? {} : ({ secure: true } as const);
    peer.channel.send({ kind: 'challenge', ...OWN_VERSIONS, nonce, run, relays: true, ...model, ...secure });
    const receive = (data: Buffer, isBinary: boolean): void => {
      // Messages on a refused connection are ignored.
      if (peer.stage === 'refused') return;
      try {
        if (isBinary) this.#receiveFrame(peer, data);
        else this.#receive(peer, readMessage(peer, data, nowMs()));
        if (peer.stage !== 'stranger') clearTimeout(timer);
      } catch (error) {
        this.#refuse(peer, error);
      }
    };
    socket.on('message', own(receive));
    this.#sockets.add(socket);
    socket.on('error', () => socket.terminate());
    const closed = (code: number, reason: Buffer): void => {
      this.#sockets.delete(socket);
      clearTimeout(timer);
      this.#handshake.forget(peer);
      this.#relays.forget(peer);
      this.#peers.forget(
        peer,
        `connection closed (${code}${reason.length > 0 ? `, ${reason}` : ''})`,
        'connection-lost',
      );
    };
    socket.on('close', own(closed));
  }

  #receive(peer: Peer, message: IslandMessage | undefined): void {
    if (message === undefined) return;
    if (message.kind === 'hello') return this.#handshake.greet(peer, message);
    if (message.kind === 'relay') return this.#relays.greet(peer, message);
    if (message.kind === 'through') return this.#relays.through(peer, message.token);
    if (this.#relays.isLink(peer)) return this.#relays.hear(peer, message);
    if (message.kind === 'alive') return this.#answerAlive(peer);
    const island = peer.name;
    if (island === undefined)
      throw new HelioError('HELIO-4004', `The first message was ${message.kind}.`, 'Send hello first.');
    if (!this.#peers.isThere(peer)) return;
    // That is its relay's word, and no sign of its own life.
    if (message.kind !== 'relayed-link') this.#peers.heard(peer, island);
    switch (message.kind) {
      case 'resume':
        return this.#handshake.resume(peer, island, message);
      case 'standing': {
        const { kind, due, ...told } = message;
        const atS = this.#options.nowS();
        return this.#machine.take({ kind, island, standing: told, atS, due, ...backIn(told, atS) });
      }
      case 'masking': {
        const { kind, ...masking } = message;
        return void requireMasking(this.#options.run, { island, key: peer.key, masking }).then(
          () => this.#machine.take({ kind, island, masking }),
          (error: unknown) => this.#refuse(peer, error),
        );
      }
      case 'listens':
        return void this.#butterfly.listens(peer, island, message).catch((error: unknown) => this.#refuse(peer, error));
      case 'exchanged':
        peer.exchanged = message;
        return;
      case 'offer':
        return void this.#receiver.takeOffer(peer, island, message).catch((error) => this.#refuse(peer, error));
      case 'handed-in':
        return void this.#receiver
          .takeThrough(peer, island, message)
          .catch((error: unknown) => this.#refuse(peer, error));
      case 'relayed-link':
        if (peer.relay !== undefined) peer.relayed = message;
        return this.#tellLink(peer, island);
      case 'unsummed':
        throw new HelioError(
          'HELIO-4004',
          'An island sent a message that only relays may send.',
          'Islands upload their own updates.',
        );
      case 'shares':
        return this.#secureSums.handIn(island, message);
      case 'witnessed':
        return void this.#secureSums.witness(island, message).catch((error: unknown) => this.#refuse(peer, error));
      case 'unmasked':
        return this.#secureSums.answer(island, message);
      case 'forecast':
        return this.#planner?.hear(island, message.forecast);
      case 'fetch':
        return void this.#effectRunner.fetch(peer, message.hash).catch((error: unknown) => this.#refuse(peer, error));
      case 'progress': {
        const { kind, upBitsPerS, ...progress } = message;
        peer.upBitsPerS = upBitsPerS;
        this.#tellLink(peer, island);
        return this.#machine.take({ kind, island, progress });
      }
      case 'energy': {
        const host = peer.machine?.host ?? 'process';
        return this.#machine.take({ ...message, island, host, atS: this.#options.nowS() });
      }
      case 'leaving':
        this.#machine.take({
          kind: 'left',
          island,
          reason: message.reason,
          ...(message.reason === LEFT_AFTER_REVIEW ? { because: 'reviewed' } : {}),
        });
        return peer.socket.close(1000);
      case 'ready':
        // Before it is asked for anything.
        this.#tellLink(peer, island);
        return this.#machine.take({ ...message, island });
      default:
        return this.#machine.take({ ...message, island });
    }
  }

  /** Behind a relay once that has told of it, as an older one knows the run's own codec alone. Not where work is checked, as another codec makes other numbers. */
  #tellLink({ link, upBitsPerS: cap, relay, relayed, capabilities }: Peer, name: string): void {
    const known = [relayed?.upBitsPerS ?? link?.inBitsPerS ?? [], cap ?? []].flat();
    const upBitsPerS = known.length === 0 ? null : Math.min(...known);
    const island = islandOf(this.#machine.state.islands, name);
    if (island === undefined || (relay !== undefined && relayed === undefined) || !capabilities.includes('thin-link'))
      return;
    const { settings, checks } = this.#options;
    if (checks?.isChecked(island.invitation) !== true && isNews(settings, island, upBitsPerS))
      this.#machine.take({ kind: 'link', island: name, upBitsPerS, isCap: upBitsPerS === cap });
  }

  #tellDownlinks(): void {
    for (const event of downlinkNews(this.#machine.state.islands, this.#peers.deliveries)) this.#machine.take(event);
  }

  #answerAlive(peer: Peer): void {
    if (peer.name !== undefined && this.#peers.isThere(peer)) this.#peers.heard(peer, peer.name);
    peer.channel.sendAtOnce({ kind: 'alive' });
  }

  /** Its island was let in. */
  #arrives(peer: Peer, leaseMs: number): void {
    this.#peers.arrives(peer, peer.name!, leaseMs);
    this.#relays.admitted(peer);
    this.#listener.guard.letIn(peer.wire);
    peer.limit = messageLimit(this.#options.nowMs());
  }

  #receiveFrame(peer: Peer, data: Buffer): void {
    // Whoever has not been let in cannot make us keep anything.
    if (peer.name === undefined)
      throw new HelioError('HELIO-4004', 'The first message was a binary frame.', 'Send hello first.');
    if (peer.stage !== 'joined')
      throw new HelioError('HELIO-4004', 'A binary frame arrived before the resume message.', 'Send resume first.');
    if (!this.#peers.isThere(peer) && !this.#relays.isLink(peer)) return;
    // Every piece is a sign of life: over a thin link heartbeats wait behind what is being sent.
    if (!this.#relays.isLink(peer)) this.#peers.heard(peer, peer.name);
    const transfer = peer.channel.frame(data);
    if (transfer !== undefined) peer.link?.arrived();
    const island = peer.name;
    transfer?.then((whole) => this.#receiver.take(peer, island, whole)).catch((error) => this.#refuse(peer, error));
  }

  /** Says why, and closes. An offence of a member of the run is counted against it (`fault.ts`). */
  #refuse(peer: Peer, cause: unknown): void {
    if (peer.stage === 'refused') return;
    const fault = faultOf(cause, peer.isOtherVersion);
    if (fault === 'ours' || fault === 'disk') return this.#machine.suspended ? undefined : this.#fail(cause);
    if (peer.name === undefined) this.#listener.guard.refused(peer.address);
    peer.stage = 'refused';
    const error = fault === 'bug' ? unexplained(cause) : (cause as HelioError);
    if (fault === 'bug') this.#fault(cause, `a message from ${peer.name ?? 'an unauthenticated client'}`);
    this.#metrics.refusals.inc({ code: error.code });
    peer.channel.send(refusal(error));
    if (fault === 'offence' && peer.name !== undefined && this.#peers.isThere(peer))
      this.#machine.take({ kind: 'offended', island: peer.name, reason: error.what.slice(0, 500) });
    peer.socket.close(1008, error.code);
  }

  /** An error of one connection that nobody foresaw: it is told with its place, and the run goes on. */
  #fault(error: unknown, place: string): void {
    this.#metrics.faults.inc();
    this.#options.onFault?.(error, place);
  }

  /** A failure of our own (a full disk, a bug) ends the run with its cause; nothing goes on half-done. */
  #fail(error: unknown): void {
    this.#effectRunner.drop();
    this.#ended.reject(error);
    this.#machine.stop();
  }
}
