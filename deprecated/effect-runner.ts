import { setImmediate as nextTurn } from 'node:timers/promises';
import type { RunMetrics } from '../src/coordinator/api/metrics.ts';
import type { ControlMessage, Effect, RunRecord } from '../src/coordinator/core/events.ts';
import { islandOf } from '../src/coordinator/core/membership/roster.ts';
import { fragmentCursorOf } from '../src/coordinator/core/schedule/schedule.ts';
import type { RunState } from '../src/coordinator/core/state.ts';
import type { Butterfly } from '../src/coordinator/features/butterfly/server-exchange.ts';
import type { RelaySums } from '../src/coordinator/features/relay/server-sums.ts';
import type { SecureSums } from '../src/coordinator/features/secagg/server-sums.ts';
import { fallbackCodecs } from '../src/coordinator/features/slow-links/adaptive-compression.ts';
import type { Decision } from '../src/coordinator/server/effect-executor.ts';
import { Queue } from '../src/coordinator/server/effect-executor.ts';
import type { ServerOptions } from '../src/coordinator/server/options.ts';
import type { Peer } from '../src/coordinator/server/peer.ts';
import type { Receipts } from '../src/coordinator/server/receipts.ts';
import { recordOf } from '../src/coordinator/store/run-store.ts';
import { manifestOf } from '../src/outer/fragments/fragments.ts';
import { isMomentum } from '../src/outer/shared-momentum.ts';
import type { DataOffer } from '../src/protocol/delivery.ts';
import { type Content, type Packed, type Payload, shared } from '../src/protocol/frame.ts';
import { contentHash } from '../src/protocol/hash.ts';
import { transferMetered } from '../src/protocol/metered.ts';

type Work = Decision | (() => Promise<void>);

export interface EffectContext {
  peer(island: string): Peer | undefined;
  record(record: RunRecord): void;
  /** Logs pending progress events before a merge is committed. */
  logProgress(): void;
  ended(effect: Effect & { readonly kind: 'end' }): void;
  failed(error: unknown): void;
  readonly secureSums: SecureSums;
  readonly butterfly: Butterfly;
  relays(): {
    readonly sums: RelaySums;
    /** Sends a merge result to every relay. */
    push(packed: Packed): void;
    tell(message: ControlMessage): void;
  };
  /** Where an island gets its training data. */
  dataFor(peer: Peer): DataOffer;
  /** A transfer to the peer failed; closes its connection. */
  unsent(peer: Peer, error: unknown): void;
  /** The peer's send queue exceeded its limit; closes its connection. */
  overrun(peer: Peer): void;
}

/** The send queue limit per connection: this multiple of the model size, plus a fixed allowance. */
const MAX_QUEUED_MODELS = 4;
const QUEUE_ALLOWANCE_BYTES = 64 * 2 ** 20;
/** Messages to send before yielding to the event loop. */
const SENDS_PER_TURN = 128;

/** Executes the state machine's effects in order: merges, writes and sends. */
export class EffectRunner {
  readonly #options: ServerOptions;
  readonly #context: EffectContext;
  readonly #metrics: RunMetrics;
  readonly #receipts: Receipts;
  readonly #decisions = new Queue<Work>();
  /** The send queue limit per connection, in bytes. */
  readonly mostBehind: number;
  /** Payloads for joining islands, built and hashed once. */
  #preparation: Promise<readonly Packed[]> | undefined;
  readonly #wholes = new Map<number, Promise<Packed>>();
  #busy = false;
  #sends = 0;
  #working: Promise<void> = Promise.resolve();

  constructor(options: ServerOptions, context: EffectContext, metrics: RunMetrics, receipts: Receipts) {
    this.#receipts = receipts;
    this.#options = options;
    this.#context = context;
    this.#metrics = metrics;
    const elements = options.aggregation.fragments.reduce((sum, fragment) => sum + fragment.elements, 0);
    this.mostBehind = QUEUE_ALLOWANCE_BYTES + MAX_QUEUED_MODELS * 4 * elements + (options.base?.length ?? 0);
  }

  get busy(): boolean {
    return this.#busy;
  }

  add(decisions: readonly Decision[]): void {
    this.#put(decisions);
  }

  /** Queues other work in order with the effects. */
  inTurn(work: () => Promise<void>): void {
    this.#put([work]);
  }

  #put(work: readonly Work[]): void {
    this.#decisions.add(work);
    if (!this.#busy) this.#working = this.#work();
  }

  /** Resolves when the queue is empty. */
  settled(): Promise<void> {
    return this.#working;
  }

  /** Discards the queued effects after a failure. */
  drop(): void {
    this.#decisions.clear();
  }

  /** Runs effects one at a time, so that a message decided after a merge is sent after the merge result. */
  async #work(): Promise<void> {
    this.#busy = true;
    try {
      for (let next = this.#decisions.take(); next !== undefined; next = this.#decisions.take()) {
        // Only asynchronous effects are awaited; the others run in the same turn of the event loop.
        const work = typeof next === 'function' ? next() : this.#execute(next);
        if (work !== undefined) await work;
        const turn = this.#yieldTurn();
        if (turn !== undefined) await turn;
      }
    } catch (error) {
      this.#decisions.clear();
      this.#context.failed(error);
    }
    this.#busy = false;
  }

  /** Yields to the event loop periodically, since sending to thousands of islands takes a while. */
  #yieldTurn(): Promise<void> | void {
    if (++this.#sends % SENDS_PER_TURN === 0) return nextTurn();
  }

  #execute(decision: Decision): Promise<void> | void {
    const { effect, state, seq } = decision;
    const { store } = this.#options;
    switch (effect.kind) {
      case 'send':
        return this.#peerOf(effect.island, decision)?.channel.send(effect.message);
      case 'send-state':
        return this.#sendState(effect, decision);
      case 'show':
        return this.#show(effect, decision);
      case 'merge':
        return this.#merge(effect, decision);
      case 'settle':
        this.#wholes.clear();
        return this.#options.aggregation.settle();
      case 'reduce':
        return this.#context.butterfly.reduce(effect);
      case 'unmask':
        // Persists that these rounds may be unmasked first, so that no sum reuses them after a restart.
        return store.flush().then(() => this.#context.secureSums.ask(effect));
      case 'sum':
        return this.#context.relays().sums.ask(effect);
      case 'disconnect':
        return this.#peerOf(effect.island, decision)?.socket.close(1008, 'refused');
      case 'save':
        return this.#save(effect.checkpoint, state, seq);
      case 'commit':
        return this.#commit(effect);
      case 'record':
        return this.#context.record(effect.record);
      case 'end':
        this.#context.relays().tell({ kind: 'stop', reason: effect.status });
        return store.flush().then(() => this.#context.ended(effect));
    }
  }

  /** The connection that a decision refers to, if it is still open. */
  #peerOf(island: string, { newestPeer }: Decision): Peer | undefined {
    const peer = this.#context.peer(island);
    return peer !== undefined && peer.number <= newestPeer ? peer : undefined;
  }

  /** Computes a merge, commits it, and only then broadcasts it: a version that an island has seen is never lost. */
  async #merge(effect: Effect & { readonly kind: 'merge' }, decision: Decision): Promise<void> {
    const { aggregation, store, blobs } = this.#options;
    const { fragment, version, weights, contributions, receivers, waiting } = effect;
    const committed = this.#metrics.merges.startTimer();
    const { secureSums, butterfly } = this.#context;
    const sum = secureSums.take(fragment);
    const others = butterfly.take(fragment);
    const { encoded, delta, hash, agreement, within } = await (sum !== undefined
      ? aggregation.mergeSum(fragment, sum)
      : others !== undefined
        ? aggregation.mergeReduced(fragment, others, waiting)
        : aggregation.merge(fragment, weights, waiting));
    await blobs.put(hash, delta);
    this.#context.logProgress();
    const what = recordOf(effect, decision.state, (island) => this.#receipts.hashOf(fragment, island));
    await store.commitMerge({ seq: decision.seq, fragment, version, blob: hash, what });
    committed();
    if (!isMomentum(this.#options.settings.outer, fragment))
      this.#context.record({ kind: 'agreement', fragment, version, ...agreement });
    const { form, codec, payload } = encoded;
    const { settings } = this.#options;
    const { runStep } = decision.state.fragments[fragment]!;
    const packed = shared({
      content: { kind: 'merged', fragment, version, runStep, form, codec },
      payload,
      hash: await contentHash(payload),
    });
    this.#wholes.delete(fragment);
    const gathering = await butterfly.gather(fragment, packed, receivers);
    this.#context.relays().push(packed);
    for (const island of receivers) {
      const peer = this.#peerOf(island, decision);
      peer?.channel.send({ kind: 'place', ...fragmentCursorOf(settings, decision.state, fragment, island) });
      if (gathering?.sendTo(peer) !== true) this.#transfer(peer, packed);
      const turn = this.#yieldTurn();
      if (turn !== undefined) await turn;
    }
    if (within !== undefined) secureSums.measured(within);
    this.#receipts
      .merged(fragment, version, contributions, (island) => this.#peerOf(island, decision))
      .catch((error: unknown) => this.#context.failed(error));
  }

  async #save(id: string, state: RunState, seq: number): Promise<void> {
    const { store, onSave } = this.#options;
    const blobs = await onSave();
    await store.saveCheckpoint({ id, seq, state, blobs });
  }

  async #commit({ checkpoint, missing }: Effect & { readonly kind: 'commit' }): Promise<void> {
    const { store, blobs, keepCheckpoints } = this.#options;
    for (const blob of await store.commitCheckpoint(checkpoint, keepCheckpoints, missing)) await blobs.delete(blob);
  }

  async #sendState(effect: Effect & { readonly kind: 'send-state' }, decision: Decision): Promise<void> {
    const { run, job, aggregation, hostKey, checks, settings } = this.#options;
    const { island, fresh, fragments, state } = effect;
    const peer = this.#peerOf(island, decision);
    if (peer === undefined) return;
    peer.channel.send({
      kind: 'welcome',
      run,
      job,
      manifest: {
        ...manifestOf(aggregation.fragments),
        ...(peer.capabilities.includes('thin-link') ? fallbackCodecs(settings) : {}),
      },
      hostKey,
      data: this.#context.dataFor(peer),
      shard: { index: islandOf(state.islands, island)!.shard % job.islands, count: job.islands },
      ...(checks?.isChecked(islandOf(state.islands, island)!.invitation) === true ? { checked: true } : {}),
      restore: state.restore,
      fragments: [...fragments],
      beginnings: peer.channel.beginnings.map(({ hash, received }) => ({ hash, bytes: received })),
    });
    if (fresh) for (const packed of await this.#prepared()) this.#transfer(peer, packed);
    await this.#sendWhole(peer, island, fragments, state);
  }

  async #show(effect: Effect & { readonly kind: 'show' }, decision: Decision): Promise<void> {
    const { island, fragments, state } = effect;
    const peer = this.#peerOf(island, decision);
    if (peer !== undefined) await this.#sendWhole(peer, island, fragments, state);
  }

  async #sendWhole(peer: Peer, island: string, fragments: readonly number[], state: RunState): Promise<void> {
    for (const fragment of fragments) {
      const whole = await this.#whole(fragment, state);
      const { version } = state.fragments[fragment]!;
      const gathering = await this.#context.butterfly.gatherWhole(peer, whole, { fragment, version });
      peer.channel.send({ kind: 'place', ...fragmentCursorOf(this.#options.settings, state, fragment, island) });
      if (gathering === undefined) this.#transfer(peer, whole);
      else gathering.sendToNewcomer(peer);
    }
  }

  /** The preprocessing settings and frozen base weights that a new island needs. */
  #prepared(): Promise<readonly Packed[]> {
    const { preparation, base } = this.#options;
    const pack = async (content: Content, payload: Payload) => ({
      content,
      payload,
      hash: await contentHash(payload),
    });
    this.#preparation ??= Promise.all([
      pack({ kind: 'preparation' }, new TextEncoder().encode(preparation)),
      ...(base === null ? [] : [pack({ kind: 'base' }, base)]),
    ]);
    return this.#preparation;
  }

  /** The full current fragment, cached until its next merge. */
  #whole(fragment: number, state: RunState): Promise<Packed> {
    const known = this.#wholes.get(fragment);
    if (known !== undefined) return known;
    const { version, runStep } = state.fragments[fragment]!;
    const whole = this.#options.aggregation.whole(fragment).then(async ({ payload }): Promise<Packed> => {
      return shared({
        content: { kind: 'global', fragment, version, runStep },
        payload,
        hash: await contentHash(payload),
      });
    });
    this.#wholes.set(fragment, whole);
    return whole;
  }

  /**
   * Sends a payload that an island or relay requests by hash, one at a time per peer. A missing payload is not an
   * error, as a merge may have replaced it.
   */
  async fetch(peer: Peer, hash: string): Promise<void> {
    if (peer.isFetching) return;
    peer.isFetching = true;
    try {
      const all = [...(await this.#prepared()), ...(await Promise.all(this.#wholes.values()))];
      const packed = all.find((each) => each.hash === hash) ?? this.#context.butterfly.pieceOf(hash);
      if (packed === undefined) peer.channel.send({ kind: 'missing', hash });
      else await peer.channel.transfer(packed).catch((error: unknown) => this.#context.unsent(peer, error));
    } finally {
      peer.isFetching = false;
    }
  }

  /**
   * Sends a payload, or disconnects an island whose send queue is too long; it then reconnects for the latest model.
   */
  #transfer(peer: Peer | undefined, packed: Packed): void {
    if (peer === undefined) return;
    if (peer.relay !== undefined)
      return peer.channel.send({ kind: 'payload', content: packed.content, hash: packed.hash });
    if (peer.channel.waitingBytes > this.mostBehind) return this.#context.overrun(peer);
    const partial = peer.beginnings.find(({ hash, bytes }) => hash === packed.hash && bytes <= packed.payload.length);
    peer.beginnings = peer.beginnings.filter((beginning) => beginning !== partial);
    const from = partial?.bytes ?? 0;
    transferMetered(peer.channel, peer.link, packed, from).catch((error: unknown) => this.#context.unsent(peer, error));
  }
}
