import { AsyncLocalStorage } from 'node:async_hooks';
import { setTimeout as sleep } from 'node:timers/promises';
import { getRequestListener } from '@hono/node-server';
import type { Listener } from '../exchange/net/listener.ts';
import type { Traffic } from '../exchange/net/traffic-counter.ts';
import { rowsPerStep } from '../exchange/protocol/delivery.ts';
import type { LinkQuality } from '../exchange/protocol/link-quality.ts';
import type { ExplainedStatus } from '../exchange/protocol/status.ts';
import type { HelioError } from '../util/errors.ts';
import { readiness } from './api/host-routes.ts';
import { coordinatorApi } from './api/http.ts';
import { RunMetrics } from './api/metrics.ts';
import { resumeStatusOf } from './api/resume-status.ts';
import { verificationStatusOf } from './api/verification-status.ts';
import type { Effect, Event, RunRecord } from './core/events.ts';
import { islandOf } from './core/membership/roster.ts';
import type { RunSettings, RunState } from './core/state.ts';
import type { RunEnergy } from './features/energy/run-energy.ts';
import type { PlanView } from './features/energy/server-planner.ts';
import { LoggedStateMachine, saveState } from './logged-state-machine.ts';
import { splitsOtherwise } from './server/capabilities.ts';
import { RunConnections } from './server/connections.ts';
import type { FeatureContext } from './server/context.ts';
import { EffectExecutor, type ExecutorContext } from './server/effect-executor.ts';
import type { ServerFeature } from './server/feature.ts';
import type { JoinRequest } from './server/join-requests.ts';
import type { ServerOptions } from './server/options.ts';
import type { Machine, Peer } from './server/peer.ts';
import { Peers } from './server/peers.ts';
import { Receipts } from './server/receipts.ts';
import { ShardServer } from './server/shard-server.ts';
import { SlicedExchange } from './server/sliced-exchange.ts';
import { UpdateReceiver } from './server/update-receiver.ts';
import { createServerFeatures, type ServerFeatures } from './server-features.ts';

export type Ending = Effect & { readonly kind: 'end' };

/** The WebSocket close code for "service restart". */
const SERVICE_RESTART = 1012;
const LAST_DOWNLOADS_MS = 2_000;

/**
 * The coordinator of one run: connects the pure state machine to sockets, tensors and storage.
 *
 * ```text
 * socket → RunConnections ── messages ──────────────→ LoggedStateMachine    logs the event; `state-machine.ts` decides
 *                └─ uploads → UpdateReceiver ─ event ─↗    │ effects
 *                                   │ payload              ↓
 *                             WorkerAggregation ←──── EffectExecutor  merges, commits to the stores, broadcasts
 * ```
 *
 * - `Peers` holds each island's connection, heartbeat timeout and traffic; `Receipts` signs for merged updates.
 * - `SlicedExchange` moves large updates and merges beside the sockets, slice by slice.
 * - `server-features.ts` is the table of optional features, through which the parts above dispatch.
 * - HTTP on the same port serves training data (`server/shard-server.ts`) and the status API (`api/`).
 */
export class RunServer {
  readonly #options: ServerOptions;
  readonly #listener: Listener;
  readonly #machine: LoggedStateMachine;
  readonly #connections: RunConnections;
  readonly #peers: Peers;
  readonly #effects: EffectExecutor;
  readonly #receipts: Receipts;
  readonly #features: ServerFeatures;
  readonly #slices: SlicedExchange;
  /** The hooks of the sliced exchange and of the features. */
  readonly #hooks: readonly ServerFeature[];
  readonly #metrics: RunMetrics;
  readonly #shards: ShardServer;
  readonly #detach: () => void;
  readonly #ended = Promise.withResolvers<Ending>();

  private constructor(options: ServerOptions, listener: Listener) {
    this.#options = options;
    this.#listener = listener;
    this.#receipts = new Receipts(options);
    this.#peers = this.#createPeers();
    this.#metrics = this.#createMetrics();
    this.#shards = this.#createShardServer();
    this.#slices = new SlicedExchange(
      options,
      (socket) => listener.expectBody(socket),
      (peer, error) => this.#unsent(peer, error),
    );
    this.#effects = this.#createEffectExecutor();
    const features = () => this.#hooks;
    const state = () => this.state;
    const take = (event: Event) => this.#machine.take(event);
    const updates = new UpdateReceiver(options, this.#effects, this.#receipts, {
      features,
      state,
      take: (peer, event) => {
        if (this.#peers.of(event.island) === peer) take(event);
      },
    });
    const parts = {
      options,
      updates,
      state,
      take,
      peers: this.#peers,
      receipts: this.#receipts,
      effects: this.#effects,
      peer: (island: string) => this.#peers.of(island),
      record: (record: RunRecord) => this.#record(record),
    };
    this.#connections = new RunConnections({
      ...parts,
      features,
      guard: listener.guard,
      countRefusal: (code) => this.#metrics.refusals.inc({ code }),
      fault: (error, place) => this.#fault(error, place),
      failed: (error) => this.#machine.suspended || this.fail(error),
    });
    const context: FeatureContext = {
      ...parts,
      refuse: (peer, error) => this.#connections.refuse(peer, error),
      letIn: ({ wire }) => listener.guard.letIn(wire),
    };
    this.#features = createServerFeatures(context, () => this.#machine);
    this.#hooks = [this.#slices.hooks(context), ...this.#features.all];
    this.#machine = this.#createStateMachine();
    this.#detach = this.#attach();
  }

  /** Starts serving a run on a port, which other runs may share. */
  static begin(options: ServerOptions, listener: Listener): RunServer {
    const server = new RunServer(options, listener);
    if (options.recoveredMs !== undefined) server.#machine.take({ kind: 'recovered', trainedMs: options.recoveredMs });
    return server;
  }

  get port(): number {
    return this.#listener.port;
  }

  get settings(): RunSettings {
    return this.#options.settings;
  }

  get waiting(): ExplainedStatus | undefined {
    const { run, names, settings, nowMs, nowS } = this.#options;
    return (
      verificationStatusOf(this.state) ??
      resumeStatusOf(names?.[0] ?? run, settings, this.state, { ms: nowMs(), s: nowS() })
    );
  }

  get state(): RunState {
    return this.#machine.state;
  }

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

  get metrics(): RunMetrics {
    return this.#metrics;
  }

  get joinRequests(): readonly JoinRequest[] {
    return this.#connections.handshake.joinRequests;
  }

  /** @param islands whether the islands that joined with the invitation are removed too */
  revoke(invitation: string, islands: boolean): void {
    this.#machine.take({ kind: 'revoked', invitation, islands });
  }

  /** Bytes exchanged with one island over all its connections. */
  readonly trafficOf = (island: string): Traffic => this.#peers.trafficOf(island);

  /** Ends the run after a failure of the coordinator, such as a full disk or a bug. Queued effects are dropped. */
  fail(error: unknown): void {
    this.#effects.drop();
    this.#ended.reject(error);
    this.#machine.stop();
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
      // A validation is dropped if a merge changes the model first, so request it again.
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

  /** Bytes exchanged with relays, and with connections that never joined as an island. */
  get otherTraffic(): Traffic {
    return this.#peers.traffic.others();
  }

  /** Undefined if the run does not hand over (`outer.handOver`). */
  get handOver(): ServerFeatures['handOver'] {
    return this.#features.handOver;
  }

  get rollback(): ServerFeatures['rollback'] {
    return this.#features.rollback;
  }

  get plan(): PlanView | undefined {
    return this.#features.energy.plan();
  }

  get energy(): RunEnergy {
    return this.#features.energy.totals();
  }

  get links(): ReadonlyMap<string, LinkQuality> {
    const { islands } = this.#machine.state;
    return new Map(
      [...this.#peers.links].map(([name, link]) => [name, { ...link, thin: islandOf(islands, name)?.thin }]),
    );
  }

  get machines(): ReadonlyMap<string, Machine> {
    return this.#peers.machines;
  }

  /** Gives up a run that another process has taken over. Islands are told at once to reconnect. */
  abandon(why: HelioError): void {
    this.#detach();
    this.#slices.downloads.close();
    void this.#connections.close(SERVICE_RESTART);
    this.fail(why);
  }

  /** Shuts down gracefully: commits all decisions, saves a snapshot, and tells islands to reconnect. */
  async suspend(): Promise<void> {
    await this.#finishWork();
    await saveState(this.#options, this.#machine);
    await this.#options.store.flush();
    await this.close(SERVICE_RESTART);
  }

  /** Tells islands to stop training until the run resumes. Call it before {@link suspend}. */
  pause(): void {
    this.#peers.tell({ kind: 'paused' });
  }

  /** After the run ends, waits briefly for the final reports of islands with an energy log. */
  async awaitFinalReports(): Promise<void> {
    await this.#features.energy.awaitFinalReports();
    this.#machine.logProgress(this.#options.nowMs());
    await this.#options.store.flush();
  }

  /** Stops taking events, and waits for the queued effects. */
  async #finishWork(): Promise<void> {
    this.#machine.suspend();
    await this.#effects.settled();
    await this.#receipts.settled();
  }

  async close(code = 1000): Promise<void> {
    await this.#finishWork();
    this.#machine.stop();
    // An island reads the messages behind a download, such as `stop`, only once that is complete.
    await this.#slices.downloads.drained(LAST_DOWNLOADS_MS);
    for (const feature of this.#hooks) feature.close?.();
    this.#detach();
    await this.#connections.close(code);
  }

  /**
   * Approves or declines a join request.
   *
   * @param key a key prefix, needed if several requests have this name
   * @returns whether the request existed
   * @throws HelioError HELIO-4003 if the name is ambiguous
   */
  answerJoinRequest(island: string, letIn: boolean, key?: string): boolean {
    return this.#connections.handshake.answer(island, letIn, key);
  }

  #createStateMachine(): LoggedStateMachine {
    return new LoggedStateMachine(this.#options, {
      perform: ({ effects, ...rest }) =>
        this.#effects.add(effects.map((effect) => ({ effect, ...rest, newestPeer: this.#peers.newest }))),
      failed: (error) => this.fail(error),
      beforeTick: () => {
        this.#peers.expire();
        for (const feature of this.#hooks) feature.tick?.();
      },
      arriving: (fragment) => this.#peers.arriving(fragment),
    });
  }

  #createPeers(): Peers {
    return new Peers(this.#options, {
      isIsland: (name) => islandOf(this.state.islands, name) !== undefined,
      left: (island, reason, because) => {
        for (const feature of this.#hooks) feature.onIslandLeft?.(island);
        this.#machine.take({ kind: 'left', island, reason, because });
      },
      relays: () => this.#features.relays.connections,
    });
  }

  #createEffectExecutor(): EffectExecutor {
    const options = this.#options;
    const context: ExecutorContext = {
      features: () => this.#hooks,
      peer: (island) => this.#peers.of(island),
      record: (record) => this.#record(record),
      logProgress: () => this.#machine.logProgress(options.nowMs()),
      startMergeTimer: () => this.#metrics.merges.startTimer(),
      dataFor: ({ name, key, capabilities }) => {
        const offer = this.#shards.offerTo(name!, key);
        if (offer.kind !== 'delivered' || !splitsOtherwise(options.preparation, capabilities)) return offer;
        const { files: _, ...delivered } = offer;
        return delivered;
      },
      ended: (effect) => this.#ended.resolve(effect),
      failed: (error) => this.fail(error),
      overrun: (peer) => {
        this.#peers.forget(peer, 'merges arrive much faster than it can download them', 'thin-downlink');
        peer.socket.terminate();
      },
      unsent: (peer, error) => this.#unsent(peer, error),
      downloads: this.#slices.downloads,
    };
    return new EffectExecutor(options, context, this.#receipts);
  }

  #createMetrics(): RunMetrics {
    return new RunMetrics(this.#options.run, () => ({
      state: this.state,
      connections: this.#connections.count,
      strangers: this.#listener.guard.strangers,
      traffic: () => this.#peers.traffic.all(),
      links: () => [...this.links.values()],
      energy: () => this.energy,
    }));
  }

  #createShardServer(): ShardServer {
    const options = this.#options;
    const { run, adminToken } = options;
    return new ShardServer({
      run,
      secret: adminToken,
      source: options.data,
      files: options.dataFiles,
      shards: options.job.islands,
      rowsPerStep: rowsPerStep(options.job),
      state: () => this.#machine.state,
      isSending: () => this.#peers.isAnySending,
      up: options.up,
      nowMs: options.nowMs,
    });
  }

  /** Routes the run's WebSockets and HTTP requests here. @returns a function that undoes it */
  #attach(): () => void {
    const options = this.#options;
    const { guard } = this.#listener;
    const { run, settings, version, adminToken } = options;
    const app = coordinatorApi({
      version,
      run,
      settings,
      steps: settings.steps,
      adminToken,
      state: () => this.state,
      waiting: () => this.waiting,
      machines: () => this.machines,
      links: () => this.links,
      relays: () => this.#features.relays.list,
      metrics: this.#metrics,
      joinRequests: () => this.joinRequests,
      answerJoinRequest: (island, letIn, key) => this.answerJoinRequest(island, letIn, key),
      isHost: (socket) => guard.letIn(socket),
      ready: readiness(options),
      energy: () => this.energy,
      factors: options.job.energy,
      host: {
        state: () => this.state,
        revoke: (invitation, islands) => this.revoke(invitation, islands),
        receipts: (island, skip, from) => options.store.receipts(island, skip, from),
      },
      codes: options.codes,
      plan: () => this.plan,
    });
    const answer = getRequestListener(app.fetch, { overrideGlobalObjects: false });
    const { routes } = this.#slices;
    const request = this.#shards.orElse(
      routes.orElse(async (incoming, response) => void (await answer(incoming, response))),
      (socket) => guard.letIn(socket),
    );
    // Runs share a port. The async context attributes an uncaught error to this run.
    return this.#listener.attach([run, ...(options.names ?? [])], {
      knows: (incoming) => routes.knows(incoming) || this.#shards.islandOf(incoming) !== undefined,
      request: AsyncLocalStorage.bind(request),
      socket: AsyncLocalStorage.bind((...connection) => this.#connections.accept(...connection)),
      turnedAway: (why) => this.#metrics.turnedAway.inc({ why }),
    });
  }

  #record(record: RunRecord): void {
    for (const feature of this.#hooks) feature.onRecord?.(record);
    this.#options.onRecord(record, this.trafficOf);
  }

  #unsent(peer: Peer, error: unknown): void {
    this.#fault(error, `sending to ${peer.name}`);
    peer.socket.terminate();
  }

  /** Reports an unexpected error that affects one connection. The run continues. */
  #fault(error: unknown, place: string): void {
    this.#metrics.faults.inc();
    this.#options.onFault?.(error, place);
  }
}
