import type { Effect, Event, RunRecord } from '../../../coordinator/core/events.ts';
import { maxUpdateNorm } from '../../../coordinator/core/faults/index.ts';
import { initialState } from '../../../coordinator/core/lifecycle/phases.ts';
import { canUpload, islandOf } from '../../../coordinator/core/membership/roster.ts';
import { shardOf } from '../../../coordinator/core/membership/shards.ts';
import { deadlineMs } from '../../../coordinator/core/merge/merging.ts';
import { timedOutPulls } from '../../../coordinator/core/merge/pull.ts';
import { deliveryOver, mergeBytesOf } from '../../../coordinator/core/schedule/download-time.ts';
import { overlapOf, plannedOverlapOf, uploadOverlapOf } from '../../../coordinator/core/schedule/overlap.ts';
import { isAwaited } from '../../../coordinator/core/schedule/schedule.ts';
import { isOver, type RunSettings, type RunState, runStepOf } from '../../../coordinator/core/state.ts';
import { bandwidthChanged } from '../../../coordinator/features/slow-links/adaptive-compression.ts';
import { detectsSlowDownlinks, downlinkEvents } from '../../../coordinator/features/slow-links/slow-downlinks.ts';
import { transition } from '../../../coordinator/state-machine.ts';
import { codecFor } from '../../../exchange/outer/codecs/index.ts';
import type { Fragment } from '../../../exchange/outer/fragments/fragments.ts';
import { mergedCodec, sendsWhole } from '../../../exchange/outer/settings.ts';
import { isMomentum } from '../../../exchange/outer/shared-momentum.ts';
import type { EncodedFragment } from '../../../exchange/protocol/frame.ts';
import type { FragmentCursor, InboundMessage, Merged } from '../../../island/core/state.ts';
import type { Pull } from '../../../island/core/transition.ts';
import type { Timeline } from '../core/timeline.ts';
import type { Learning } from '../learning/learning.ts';
import type { SimulatedAllGather } from './all-gather.ts';
import { ButterflyDriver } from './butterfly-driver.ts';
import type { CurvePoint, WorldOutcome } from './description.ts';
import {
  type Contributed,
  type DeliveredMessage,
  MESSAGE_BYTES,
  type Member,
  UPDATE_OVERHEAD_BYTES,
  type Upstream,
  WELCOME_BYTES,
} from './member.ts';
import { placeMessage, simulatedHandshake, simulatedWelcome } from './messages.ts';
import type { RelayDriver } from './relay-driver.ts';
import { WarmStartDriver } from './warm-start-driver.ts';

/** The global tensors. Benchmarks supply their own implementation. */
export type GlobalModel = Pick<Learning, 'newest' | 'keep' | 'merge' | 'settle'> &
  Partial<Pick<Learning, 'optimizerOf'>>;

export interface CoordinatorParts {
  readonly settings: RunSettings;
  readonly fragments: readonly Fragment[];
  readonly timeline: Timeline;
  /** Interval between clock ticks. */
  readonly tickMs: number;
  /** Time from the last update to the merged fragment. */
  readonly mergeMs: number;
  readonly learning: GlobalModel | undefined;
  readonly onMeasured: ((point: CurvePoint) => void) | undefined;
  readonly onRecord: ((record: RunRecord) => void) | undefined;
}

/** Drives the real coordinator state machine: supplies its clock and performs its effects on simulated connections. */
export class CoordinatorDriver implements Upstream {
  readonly greeting: readonly InboundMessage[];
  readonly curve: CurvePoint[] = [];
  /** Time of the last merge. */
  mergedMs = 0;
  reason = '';
  status: WorldOutcome['status'] = 'failed';
  readonly #parts: CoordinatorParts;
  readonly #members = new Map<string, Member>();
  readonly #relays = new Map<string, RelayDriver>();
  readonly #butterfly: ButterflyDriver | undefined;
  readonly #warmStart: WarmStartDriver | undefined;
  readonly #mergeBytes: number;
  /** Merged tokens by island. A fragment's merge adds its tokens divided by the number of fragments. */
  readonly #mergedTokens = new Map<string, number>();
  #state: RunState;
  #isTicking = false;
  #deadlineMs = Number.POSITIVE_INFINITY;
  /** End of the merge in progress. Later messages wait for it. */
  #mergesUntilMs = 0;
  /** Disconnections per member, so that a queued message is not delivered to a later connection. */
  readonly #departures = new Map<string, number>();

  constructor(parts: CoordinatorParts) {
    this.#parts = parts;
    this.#state = initialState(parts.settings);
    const { settings, fragments, timeline, tickMs: lookMs } = parts;
    this.#mergeBytes = mergeBytesOf(settings.outer, fragments);
    if (settings.outer.topology === 'butterfly')
      this.#butterfly = new ButterflyDriver({
        ...{ settings, fragments, timeline, lookMs, members: this.#members },
        state: () => this.#state,
        dispatch: (event) => this.dispatch(event),
      });
    if (settings.startsWarm)
      this.#warmStart = new WarmStartDriver({
        ...{ fragments, timeline, runSteps: settings.steps, members: this.#members, learning: parts.learning },
        state: () => this.#state,
      });
    this.greeting = simulatedHandshake(settings.leaseMs / 1_000);
  }

  get isOver(): boolean {
    return isOver(this.#state.phase);
  }

  get merges(): number {
    return this.#state.merges;
  }

  /** Progress from 0 to 1, by steps or by time, whichever is further. */
  get share(): number {
    const { settings, timeline } = this.#parts;
    const { minutes = Number.POSITIVE_INFINITY } = settings.stop;
    return Math.min(1, Math.max(runStepOf(this.#state) / settings.steps, timeline.nowMs / (60_000 * minutes)));
  }

  mergedTokensOf(member: string): number {
    return this.#mergedTokens.get(member) ?? 0;
  }

  /** Registers a member so that it can connect. */
  add(member: Member): void {
    this.#members.set(member.name, member);
  }

  addRelay(relay: RelayDriver): void {
    const { name } = relay;
    this.#relays.set(name, relay);
    this.dispatch({ kind: 'relay-came', relay: { name, key: name, invitation: '' } });
  }

  /** Starts ticking, periodically and at merge deadlines. Without this call, the caller dispatches the ticks. */
  start(): void {
    const { timeline, tickMs } = this.#parts;
    this.#isTicking = true;
    this.#tick();
    timeline.at(timeline.nowMs + tickMs, () => this.start());
  }

  /** Requests a graceful stop, which keeps everything merged so far. */
  stop(): void {
    if (!this.#state.stopRequested) this.dispatch({ kind: 'stop-requested' });
  }

  #tick(): void {
    const { nowMs } = this.#parts.timeline;
    this.#measureLinks();
    this.#measureDownlinks();
    for (const fragment of timedOutPulls(this.#state, nowMs)) {
      const shares = [...this.#members.values()].flatMap(({ name, sending }) =>
        sending?.fragment === fragment && sending.passage.carriedBytes > 0
          ? [{ island: name, share: sending.passage.carriedBytes / sending.passage.bytes }]
          : [],
      );
      if (shares.length > 0) this.dispatch({ kind: 'arriving', fragment, shares });
    }
    this.dispatch({ kind: 'tick' });
  }

  #measureLinks(): void {
    const { settings } = this.#parts;
    if (settings.upCodecs?.length === 0) return;
    for (const { name, connection } of this.#members.values()) {
      const { upBitsPerS } = connection;
      const island = upBitsPerS === null ? undefined : islandOf(this.#state.islands, name);
      if (canUpload(island) && bandwidthChanged(settings, island!, upBitsPerS))
        this.dispatch({ kind: 'link', island: name, upBitsPerS });
    }
    for (const known of this.#state.relays ?? []) {
      const { upBitsPerS } = this.#relays.get(known.name)!.connection;
      if (bandwidthChanged(settings, known, upBitsPerS))
        this.dispatch({ kind: 'relay-link', relay: known.name, upBitsPerS });
    }
  }

  #measureDownlinks(): void {
    if (!detectsSlowDownlinks(this.#parts.settings.outer)) return;
    const deliveries = [...this.#members.values()].map(({ name, connection }) =>
      deliveryOver(name, connection.hops(), this.#mergeBytes),
    );
    for (const event of downlinkEvents(this.#state.islands, deliveries)) this.dispatch(event);
  }

  dispatch(event: Event): void {
    if (this.#warmStart?.holds(event, () => this.#apply(event)) !== true) this.#apply(event);
  }

  #apply(event: Event): void {
    if (this.isOver) return;
    const { settings, timeline } = this.#parts;
    if (event.kind === 'left') this.#departures.set(event.island, (this.#departures.get(event.island) ?? 0) + 1);
    const { state, effects } = transition(settings, this.#state, event, timeline.nowMs);
    this.#state = state;
    for (const effect of effects) this.#perform(effect);
    if (!this.#isTicking) return;
    const nextMs = deadlineMs(settings, this.#state);
    if (nextMs === undefined || nextMs === this.#deadlineMs) return;
    this.#deadlineMs = nextMs;
    timeline.at(nextMs, () => this.#tick());
  }

  contribute(contributed: Contributed, encoded: EncodedFragment | undefined): void {
    const { settings, learning } = this.#parts;
    if (!isAwaited(settings, this.#state, contributed)) return;
    if (contributed.isOffered && !this.#butterfly!.keep(contributed.island, contributed.fragment)) return;
    if (encoded === undefined) return this.dispatch({ kind: 'contributed', ...contributed, length: 1 });
    const { fragment, island } = contributed;
    const { length, kept } = learning!.keep(fragment, island, encoded, this.#maxNorm(contributed));
    if (kept) this.dispatch({ kind: 'contributed', ...contributed, length });
    else this.dispatch({ kind: 'left-out', ...contributed, length, reason: 'its norm exceeds the limit' });
  }

  #maxNorm({ island, fragment, steps, tokens }: Contributed): number {
    const { settings, timeline } = this.#parts;
    const { paces } = islandOf(this.#state.islands, island)!;
    const claim = { claimedSteps: steps, claimedTokens: tokens };
    return maxUpdateNorm(settings, this.#state.fragments[fragment]!, paces[fragment]!, claim, timeline.nowMs);
  }

  #perform(effect: Effect): void {
    switch (effect.kind) {
      case 'send': {
        const member = this.#members.get(effect.island)!;
        const message = effect.message.kind === 'pull' ? this.#pull(effect.message, member) : effect.message;
        return this.#send(member, MESSAGE_BYTES, { kind: 'message', message });
      }
      case 'send-state':
        return this.#welcome(effect);
      case 'show':
        return this.#show(effect);
      case 'merge':
        this.#parts.learning?.merge({ ...effect, weights: effect.contributions.filter(({ weight }) => weight > 0) });
        this.#mergesUntilMs = Math.max(this.#mergesUntilMs, this.#parts.timeline.nowMs) + this.#parts.mergeMs;
        return this.#sendMerged(effect);
      case 'settle':
        return this.#parts.learning?.settle();
      case 'disconnect':
        return this.#disconnect(effect.island);
      case 'reduce':
        return this.#butterfly!.reduce(effect);
      case 'sum':
        return this.#sum(effect);
      case 'record':
        return this.#record(effect.record);
      case 'end':
        this.status = effect.status;
        this.reason = effect.reason;
        return;
      default:
        return;
    }
  }

  #disconnect(island: string): void {
    this.#departures.set(island, (this.#departures.get(island) ?? 0) + 1);
    this.#members.get(island)!.cutOff();
  }

  /** Simulates only the traffic: updates are merged individually, without the relay's quantization error. */
  #sum({ fragment, session, regions }: Effect & { readonly kind: 'sum' }): void {
    const { settings, fragments } = this.#parts;
    let open = regions.length;
    const arrive = (): void => {
      if (--open === 0) this.dispatch({ kind: 'summed', fragment, session, lost: [] });
    };
    for (const region of regions) {
      const { mostBytes } = codecFor(region.codec ?? settings.outer.upCodec, fragments[fragment]!);
      this.#relays.get(region.relay)!.sum(region, mostBytes, arrive);
    }
  }

  #record(record: RunRecord): void {
    const { timeline, settings, onMeasured, onRecord } = this.#parts;
    onRecord?.(record);
    this.#warmStart?.record(record);
    if (record.kind === 'evaluation') {
      const { runStep, loss, accuracy, sourceLosses } = record;
      const scores = { loss, accuracy, ...(sourceLosses && { sourceLosses }) };
      const point = { merges: this.#state.merges, atMs: timeline.nowMs, runStep, ...scores };
      this.curve.push(point);
      onMeasured?.(point);
    }
    if (record.kind !== 'merge' || isMomentum(settings.outer, record.fragment)) return;
    this.mergedMs = timeline.nowMs;
    for (const { island, tokens } of record.contributions)
      this.#mergedTokens.set(island, this.mergedTokensOf(island) + tokens / settings.outer.fragments);
  }

  #welcome(effect: Effect & { readonly kind: 'send-state' }): void {
    const { island, fragments, state } = effect;
    const { settings } = this.#parts;
    const shard = shardOf(islandOf(state.islands, island)!, settings.expectedIslands).index;
    const message = simulatedWelcome(settings, this.#parts.fragments, fragments);
    this.#send(this.#members.get(island)!, WELCOME_BYTES, { kind: 'welcome', message, shard });
    this.#show(effect);
  }

  #show({ island, fragments: indexes, state }: Omit<Effect & { readonly kind: 'show' }, 'kind'>): void {
    const member = this.#members.get(island)!;
    if (this.#butterfly === undefined) return this.#sendWhole(member, indexes, state);
    for (const index of indexes) {
      const bytes = 4 * this.#parts.fragments[index]!.elements;
      this.#sendWhole(member, [index], state, this.#butterfly.gatherWhole(index, member, bytes));
    }
  }

  #place(state: RunState, fragment: number, { name, connection }: Member): FragmentCursor {
    const { settings, fragments } = this.#parts;
    const link = connection.measured;
    const overlap =
      link === undefined
        ? {}
        : (plannedOverlapOf(settings, state, name) ?? overlapOf(settings, state, name, link, fragments));
    return { ...placeMessage(settings, state, fragment, name), ...overlap };
  }

  #pull(pull: Pull, { name, connection: { measured } }: Member): Pull {
    const { settings, fragments } = this.#parts;
    return { ...pull, ...(measured && uploadOverlapOf(settings, this.#state, name, measured, fragments)) };
  }

  #sendWhole(member: Member, indexes: readonly number[], state: RunState, gathering?: SimulatedAllGather): void {
    const fragments = indexes.map((fragment) => {
      const { version, runStep } = state.fragments[fragment]!;
      const content = { kind: 'global', fragment, version, runStep } as const;
      const place = this.#place(state, fragment, member);
      return { place, content, parameters: this.#parts.learning?.newest(fragment) };
    });
    const bytes = indexes.reduce((sum, fragment) => sum + 4 * this.#parts.fragments[fragment]!.elements, 0);
    const payload = `whole ${fragments.map(({ content }) => `${content.fragment}:${content.version}`).join(' ')}`;
    this.#send(member, bytes, { kind: 'whole', fragments }, payload, gathering);
  }

  #sendMerged({ receivers, fragment, contributions }: Effect & { readonly kind: 'merge' }): void {
    const { outer, handsOver } = this.#parts.settings;
    // An island does not download a merge that only copies its update.
    const copies = handsOver === true && outer.upCodec === 'f32' && outer.rate === 1 && outer.momentum === 0;
    const author = copies && sendsWhole(outer) && contributions.length === 1 ? contributions[0]!.island : undefined;
    const { runStep } = this.#state.fragments[fragment]!;
    const codec = mergedCodec(outer);
    const form = sendsWhole(outer) ? 'parameters' : 'update';
    const parameters = this.#parts.learning?.newest(fragment);
    const { mostBytes } = codecFor(codec, this.#parts.fragments[fragment]!);
    const gathering = this.#butterfly?.gather(receivers, mostBytes);
    for (const name of receivers) {
      const member = this.#members.get(name)!;
      const place = this.#place(this.#state, fragment, member);
      const content: Merged = { ...place, kind: 'merged', runStep, form, codec };
      const payload = `merged-${fragment} ${place.version}`;
      const bytes = (name === author ? 0 : mostBytes) + UPDATE_OVERHEAD_BYTES.down;
      this.#send(member, bytes, { kind: 'merged', place, content, parameters }, payload, gathering);
    }
  }

  #send(member: Member, bytes: number, sent: DeliveredMessage, payload?: string, gathering?: SimulatedAllGather): void {
    const { timeline } = this.#parts;
    const send = (): void => {
      if (gathering?.sendTo(member.direct, sent) === true) return;
      member.connection.sendDown(bytes, () => member.take(sent), payload);
    };
    if (this.#mergesUntilMs <= timeline.nowMs) return send();
    const departures = this.#departures.get(member.name);
    timeline.at(this.#mergesUntilMs, () => {
      if (departures === this.#departures.get(member.name)) send();
    });
  }
}
