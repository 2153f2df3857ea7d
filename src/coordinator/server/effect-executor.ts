import { setImmediate as nextTurn } from 'node:timers/promises';
import { manifestOf } from '../../exchange/outer/fragments/fragments.ts';
import { isMomentum } from '../../exchange/outer/shared-momentum.ts';
import { resumeOffset, withCacheTag } from '../../exchange/protocol/cached-base.ts';
import type { DataOffer } from '../../exchange/protocol/delivery.ts';
import { type Packed, type Payload, shared } from '../../exchange/protocol/frame.ts';
import { contentHash } from '../../exchange/protocol/hash.ts';
import type { CoordinatorMessage } from '../../exchange/protocol/messages.ts';
import { transferMetered } from '../../exchange/protocol/metered.ts';
import { CAPABILITIES } from '../../exchange/protocol/versions.ts';
import { freeNow } from '../../util/floats.ts';
import { deleteBlobs } from '../aggregation/transient-blobs.ts';
import type { MergeResult } from '../aggregation/worker-aggregation.ts';
import type { Effect, RunRecord } from '../core/events.ts';
import { islandOf } from '../core/membership/roster.ts';
import { shardOf } from '../core/membership/shards.ts';
import { overlapOf, plannedOverlapOf, uploadOverlapOf } from '../core/schedule/overlap.ts';
import { fragmentCursorOf } from '../core/schedule/schedule.ts';
import type { RunState } from '../core/state.ts';
import type { LoggedMerge } from '../store/merge-log.ts';
import type { ReceiptBatch } from '../store/receipts.ts';
import { type Merge, recordOf } from '../store/run-store.ts';
import { firstFeatureResult, type ServerFeature } from './feature.ts';
import type { ServerOptions } from './options.ts';
import { type Peer, waitingBytesOf } from './peer.ts';
import type { Receipts } from './receipts.ts';
import { servedBase } from './served-base.ts';
import { handsOver, type SliceDownloads } from './slice-downloads.ts';
import { WholeFragments } from './whole-fragments.ts';
import { isVerified } from './work-checks.ts';

/** A FIFO queue with amortized O(1) operations. In a large run, one event can produce a million effects. */
export class Queue<T> {
  #items: T[] = [];
  #next = 0;

  get length(): number {
    return this.#items.length - this.#next;
  }

  add(items: Iterable<T>): void {
    for (const item of items) this.#items.push(item);
  }

  /** @returns undefined if the queue is empty */
  take(): T | undefined {
    if (this.length === 0) return undefined;
    const item = this.#items[this.#next++];
    // Taken items are dropped when they are half of all, so that each item is moved once on average.
    if (2 * this.#next >= this.#items.length) {
      this.#items = this.#items.slice(this.#next);
      this.#next = 0;
    }
    return item;
  }

  clear(): void {
    this.#items = [];
    this.#next = 0;
  }
}

/**
 * An effect, with the state and event number that produced it. It applies only to connections that existed then (up to
 * `newestPeer`); an island that has reconnected since is updated by its welcome.
 */
export interface Decision {
  readonly effect: Effect;
  readonly state: RunState;
  readonly seq: number;
  readonly newestPeer: number;
}

type Work = Decision | (() => Promise<void>);

export interface ExecutorContext {
  peer(island: string): Peer | undefined;
  record(record: RunRecord): void;
  /** Logs pending progress events before a merge is committed. */
  logProgress(): void;
  ended(effect: Effect & { readonly kind: 'end' }): void;
  failed(error: unknown): void;
  features(): readonly ServerFeature[];
  /** Starts timing a merge. @returns a function that stops the timer */
  startMergeTimer(): () => void;
  dataFor(peer: Peer): DataOffer;
  /** A transfer to the peer failed; closes its connection. */
  unsent(peer: Peer, error: unknown): void;
  /** The peer's send queue exceeded its limit; closes its connection. */
  overrun(peer: Peer): void;
  /** Needed if any connection uses the sliced exchange. */
  readonly downloads?: SliceDownloads;
}

/** The send queue limit per connection: this multiple of the model size, plus a fixed allowance. */
const MAX_QUEUED_MODELS = 4;
const QUEUE_ALLOWANCE_BYTES = 64 * 2 ** 20;
/** Messages to send before yielding to the event loop. */
const SENDS_PER_TURN = 128;

/** Executes the state machine's effects in order: merges, writes and sends. */
export class EffectExecutor {
  readonly #options: ServerOptions;
  readonly #context: ExecutorContext;
  readonly #receipts: Receipts;
  readonly #decisions = new Queue<Work>();
  /** The send queue limit per connection, in bytes. */
  readonly mostBehind: number;
  /** Payloads for joining islands, built and hashed once. */
  readonly #forJoining = new Map<string | Payload, Promise<Packed>>();
  readonly #wholes: WholeFragments;
  #busy = false;
  #sends = 0;
  #working: Promise<void> = Promise.resolve();

  constructor(options: ServerOptions, context: ExecutorContext, receipts: Receipts) {
    this.#receipts = receipts;
    this.#options = options;
    this.#context = context;
    this.#wholes = new WholeFragments(options.aggregation);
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

  settled(): Promise<void> {
    return this.#working;
  }

  /** Drops the cached copies of the model, whose weights are about to be replaced. */
  forgetTensors(): void {
    this.#wholes.dropAll();
    this.#context.downloads?.dropCurrent();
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
    switch (effect.kind) {
      case 'send':
        if (effect.message.kind === 'lease') return this.#sendWork(effect.island, effect.message, decision);
        if (effect.message.kind === 'pull') return this.#sendPull(effect.island, effect.message, decision);
        return this.#peerOf(effect.island, decision)?.channel.send(effect.message);
      case 'send-state':
        return this.#sendState(effect, decision);
      case 'show':
        return this.#show(effect, decision);
      case 'merge':
        return this.#merge(effect, decision);
      case 'settle':
        this.forgetTensors();
        return this.#options.aggregation.settle();
      case 'disconnect':
        return this.#peerOf(effect.island, decision)?.socket.close(1008, 'refused');
      case 'save':
        return this.#save(effect.checkpoint, state, seq);
      case 'save-candidate':
        return this.#options.bestModel?.saveCandidate(effect.merges, effect.progress);
      case 'rank-candidate':
        return this.#options.bestModel?.rankCandidate(effect.model, effect.fallback);
      case 'commit':
        return this.#commit(effect);
      case 'record':
        return this.#context.record(effect.record);
      case 'end':
        return this.#end(effect);
      default: {
        const handler = firstFeatureResult(this.#context.features(), ({ effects }) => effects?.[effect.kind]);
        if (handler === undefined) throw new Error(`No feature handles the effect ${effect.kind}.`);
        return (handler as (effect: Effect) => Promise<void> | void)(effect);
      }
    }
  }

  /** The connection that a decision refers to, if it is still open. */
  #peerOf(island: string, { newestPeer }: Decision): Peer | undefined {
    const peer = this.#context.peer(island);
    return peer !== undefined && peer.number <= newestPeer ? peer : undefined;
  }

  /** Commits a merge before it broadcasts any of it: a version that an island has seen is never lost. */
  async #merge(effect: Effect & { readonly kind: 'merge' }, decision: Decision): Promise<void> {
    const { blobs } = this.#options;
    const { fragment, version, receivers } = effect;
    const stopTimer = this.#context.startMergeTimer();
    const features = this.#context.features();
    let committed: Promise<ReceiptBatch> | undefined;
    const commitOnce = (logged: LoggedMerge): Promise<ReceiptBatch> =>
      (committed ??= this.#commitMerge(effect, decision, logged));
    const result = await (firstFeatureResult(features, (feature) => feature.merge?.(effect)) ??
      this.#mergeSlices(effect, decision, commitOnce));
    const { encoded, delta, hash, agreement } = result;
    // An aggregation that has no blob store returns the pseudo-gradient.
    if (delta.length > 0) await blobs.put(hash, delta);
    freeNow(delta);
    const receipts = await commitOnce(result.logged);
    stopTimer();
    if (!isMomentum(this.#options.settings.outer, fragment))
      this.#context.record({ kind: 'agreement', fragment, version, ...agreement });
    const { form, codec, payload } = encoded;
    const { runStep } = decision.state.fragments[fragment]!;
    const packed = shared({
      content: { kind: 'merged', fragment, version, runStep, form, codec },
      payload,
      hash: await contentHash(payload),
    });
    this.#wholes.drop(fragment);
    this.#context.downloads?.dropCurrent(fragment);
    const route = await firstFeatureResult(features, (feature) => feature.routeResult?.(effect, packed));
    for (const feature of features) feature.onMerged?.(packed, result);
    for (const island of receivers) {
      const peer = this.#peerOf(island, decision);
      if (peer === undefined || peer.slices !== undefined) continue;
      const placed = this.#sendPlace(peer, decision.state, fragment, island);
      if (placed !== undefined) await placed;
      if (route?.(peer) !== true) this.#transfer(peer, packed);
      const turn = this.#yieldTurn();
      if (turn !== undefined) await turn;
    }
    this.#receipts.send(receipts, (island) => this.#peerOf(island, decision));
  }

  /** Has the workers merge. Once the merge is committed, islands with slices get each slice as soon as it is done. */
  async #mergeSlices(
    { fragment, version, weights, receivers, waiting, rates }: Merge,
    decision: Decision,
    commit: (logged: LoggedMerge) => Promise<unknown>,
  ): Promise<MergeResult> {
    const { aggregation } = this.#options;
    const peers = receivers.flatMap((island) => this.#peerOf(island, decision) ?? []);
    const sliced = peers.filter(({ slices }) => slices !== undefined);
    const joins =
      aggregation.sliceElements === undefined ||
      sliced.length < peers.length ||
      this.#context.features().some((feature) => feature.needsWholeResult?.());
    if (sliced.length === 0) return aggregation.merge(fragment, weights, waiting, rates, { commit, joins });
    const { runStep } = decision.state.fragments[fragment]!;
    const content = { kind: 'merged', fragment, version, runStep, ...aggregation.broadcast } as const;
    const { sendTo, end, ...listener } = this.#context.downloads!.broadcast(content);
    const begin = async (logged: LoggedMerge): Promise<void> => {
      await commit(logged);
      for (const peer of sliced) {
        if (this.#peerOf(peer.name!, decision) !== peer || this.#isOverrun(peer)) continue;
        // The result is a promise only for a verified island, which has no slices.
        void this.#sendPlace(peer, decision.state, fragment, peer.name!);
        sendTo(peer);
      }
    };
    return aggregation.merge(fragment, weights, waiting, rates, { ...listener, commit: begin, joins }).finally(end);
  }

  async #end(effect: Effect & { readonly kind: 'end' }): Promise<void> {
    const { store, settings } = this.#options;
    for (const feature of this.#context.features()) feature.onRunEnded?.(effect);
    await store.flush();
    if (effect.status === 'finished') await this.#context.downloads?.awaitLastDownloads(settings.leaseMs);
    this.#context.ended(effect);
  }

  async #commitMerge(effect: Merge, { seq, state }: Decision, { blob, ...logged }: LoggedMerge): Promise<ReceiptBatch> {
    const { fragment, version, contributions } = effect;
    this.#context.logProgress();
    const what = { ...recordOf(effect, state, (island) => this.#receipts.hashOf(fragment, island)), ...logged };
    const receipts = await this.#receipts.sign(fragment, version, contributions);
    await this.#options.store.commitMerge({ seq, fragment, version, blob, what }, receipts);
    return receipts;
  }

  async #save(id: string, state: RunState, seq: number): Promise<void> {
    const { store, onSave } = this.#options;
    const blobs = await onSave();
    await store.saveCheckpoint({ id, seq, state, blobs });
  }

  async #commit({ checkpoint, missing }: Effect & { readonly kind: 'commit' }): Promise<void> {
    const { store, blobs, keepCheckpoints } = this.#options;
    await deleteBlobs(blobs, await store.commitCheckpoint(checkpoint, keepCheckpoints, missing));
  }

  async #sendState(effect: Effect & { readonly kind: 'send-state' }, decision: Decision): Promise<void> {
    const { run, job, aggregation, hostKey } = this.#options;
    const { island, fresh, fragments, state } = effect;
    const peer = this.#peerOf(island, decision);
    if (peer === undefined) return;
    const known = islandOf(state.islands, island)!;
    let welcome: CoordinatorMessage & { readonly kind: 'welcome' } = {
      kind: 'welcome',
      run,
      // An island that follows no ranges reads its own shard.
      job: known.follows === 'ranges' ? job : { ...job, outer: { ...job.outer, dataAssignment: undefined } },
      manifest: manifestOf(aggregation.fragments),
      hostKey,
      data: this.#context.dataFor(peer),
      shard: shardOf(known, job.islands),
      restore: state.restore,
      fragments: [...fragments],
      beginnings: peer.channel.beginnings.map(({ hash, received }) => ({ hash, bytes: received })),
    };
    for (const feature of this.#context.features()) welcome = feature.welcome?.(welcome, peer, known) ?? welcome;
    const kept = fragments.includes(0) ? undefined : this.#onPlace(peer, state, 0, island);
    if (kept !== undefined) await kept;
    peer.channel.send(welcome);
    if (fresh) {
      for (const packed of await this.#prepared(peer.capabilities)) this.#transfer(peer, packed);
    }
    await this.#sendWhole(peer, island, fragments, state);
  }

  async #show(effect: Effect & { readonly kind: 'show' }, decision: Decision): Promise<void> {
    const { island, fragments, state } = effect;
    const peer = this.#peerOf(island, decision);
    if (peer !== undefined) await this.#sendWhole(peer, island, fragments, state);
  }

  async #sendWhole(peer: Peer, island: string, fragments: readonly number[], state: RunState): Promise<void> {
    for (const fragment of fragments) {
      const { version, runStep } = state.fragments[fragment]!;
      if (peer.slices !== undefined && !handsOver(this.#options.settings, peer)) {
        if (this.#isOverrun(peer)) return;
        await this.#sendPlace(peer, state, fragment, island);
        await this.#context.downloads!.sendCurrent(peer, { kind: 'global', fragment, version, runStep });
        continue;
      }
      const whole = await this.#wholes.get(fragment, state);
      const route = await firstFeatureResult(this.#context.features(), (feature) =>
        feature.routeFragment?.(peer, whole, fragment, version),
      );
      const placed = this.#sendPlace(peer, state, fragment, island);
      if (placed !== undefined) await placed;
      if (route?.(peer) !== true) this.#transfer(peer, whole);
    }
  }

  /** Announces the island's next round, before the fragment that it starts from. */
  #sendPlace(peer: Peer, state: RunState, fragment: number, island: string): Promise<void> | undefined {
    const { settings, aggregation } = this.#options;
    const { link, relay, isLocal } = peer;
    // Behind a relay, the island's own link is unknown.
    const byLink = () =>
      link === undefined || isLocal ? {} : overlapOf(settings, state, island, link, aggregation.fragments);
    const overlap = relay !== undefined ? {} : (plannedOverlapOf(settings, state, island) ?? byLink());
    peer.channel.send({ kind: 'place', ...fragmentCursorOf(settings, state, fragment, island), ...overlap });
    return this.#onPlace(peer, state, fragment, island);
  }

  #sendPull(island: string, pull: CoordinatorMessage & { readonly kind: 'pull' }, decision: Decision): void {
    const peer = this.#peerOf(island, decision);
    if (peer === undefined) return;
    const { settings, checks, aggregation } = this.#options;
    const { link, relay, isLocal } = peer;
    const mustCommit = isVerified(checks, peer.key, islandOf(decision.state.islands, island)!.invitation);
    const blocks = link === undefined || isLocal || relay !== undefined || mustCommit;
    const overlap = blocks ? {} : uploadOverlapOf(settings, decision.state, island, link, aggregation.fragments);
    const message = firstFeatureResult(this.#context.features(), (feature) => feature.pull?.(pull, peer)) ?? pull;
    peer.channel.send({ ...message, ...overlap });
  }

  /** Verification learns of assigned work before the island does. Behind a relay, islands do not overlap merges. */
  #sendWork(
    island: string,
    message: CoordinatorMessage & { readonly kind: 'lease' },
    decision: Decision,
  ): Promise<void> | void {
    const peer = this.#peerOf(island, decision);
    if (peer === undefined) return;
    const { overlapSteps: _, ...blocking } = message;
    const send = (): void => peer.channel.send(peer.relay === undefined ? message : blocking);
    // The event may also have decided a merge, whose weights are not there yet.
    const isCurrent = message.version === decision.state.fragments[0]!.version;
    return (isCurrent ? this.#onPlace(peer, decision.state, 0, island) : undefined)?.then(send) ?? send();
  }

  #onPlace(peer: Peer, state: RunState, fragment: number, island: string): Promise<void> | undefined {
    if (this.#options.checks === undefined) return undefined;
    const { runStep } = state.fragments[fragment]!;
    const place = { ...fragmentCursorOf(this.#options.settings, state, fragment, island), runStep };
    return firstFeatureResult(this.#context.features(), (feature) => feature.onPlace?.(peer, island, place));
  }

  /** The preprocessing settings and frozen base weights that a new island with these capabilities needs. */
  #prepared(capabilities: readonly string[]): Promise<readonly Packed[]> {
    const { base, baseOffer } = servedBase(this.#options, capabilities);
    const pack = async (given: string | Payload): Promise<Packed> => {
      if (typeof given !== 'string') {
        const hash = (await baseOffer)?.hash ?? (await contentHash(given));
        return withCacheTag({ content: { kind: 'base' }, payload: given, hash });
      }
      const payload = new TextEncoder().encode(given);
      return { content: { kind: 'preparation' }, payload, hash: await contentHash(payload) };
    };
    const needed = [this.#options.preparation, ...(base === null ? [] : [base])];
    for (const each of needed) if (!this.#forJoining.has(each)) this.#forJoining.set(each, pack(each));
    return Promise.all(needed.map((each) => this.#forJoining.get(each)!));
  }

  /** Sends a payload requested by hash, one at a time per peer. A later merge may have discarded the payload. */
  async fetch(peer: Peer, hash: string): Promise<void> {
    if (peer.isFetching) return;
    peer.isFetching = true;
    try {
      // After a restart, no island may have asked for these yet.
      await this.#prepared(CAPABILITIES);
      const packed =
        (await Promise.all(this.#forJoining.values())).find((each) => each.hash === hash) ??
        this.#wholes.find(hash) ??
        firstFeatureResult(this.#context.features(), (feature) => feature.payloadOf?.(hash));
      if (packed === undefined) peer.channel.send({ kind: 'missing', hash });
      else
        await this.#wholes
          .during(packed, peer.channel.transfer(packed))
          .catch((error: unknown) => this.#context.unsent(peer, error));
    } finally {
      peer.isFetching = false;
    }
  }

  /** Disconnects an island with too long a send queue; it reconnects for the latest model. */
  #isOverrun(peer: Peer): boolean {
    const isOverrun = waitingBytesOf(peer) > this.mostBehind;
    if (isOverrun) this.#context.overrun(peer);
    return isOverrun;
  }

  #transfer(peer: Peer, packed: Packed): void {
    if (this.#context.features().some((feature) => feature.send?.(peer, packed))) return;
    if (this.#isOverrun(peer)) return;
    const { from, rest } = resumeOffset(peer.beginnings, packed);
    peer.beginnings = rest;
    this.#wholes
      .during(packed, transferMetered(peer.channel, peer.link, packed, from))
      .catch((error: unknown) => this.#context.unsent(peer, error));
  }
}
