import { Aggregation } from '../../src/coordinator/aggregation/aggregation.ts';
import type { Effect, Event } from '../../src/coordinator/core/events.ts';
import { initialState } from '../../src/coordinator/core/phases.ts';
import { fragmentCursorOf, isAwaited } from '../../src/coordinator/core/schedule.ts';
import type { RunSettings, RunState } from '../../src/coordinator/core/state.ts';
import { isOver } from '../../src/coordinator/core/state.ts';
import { fallbackCodecs } from '../../src/coordinator/features/slow-links/adaptive-compression.ts';
import { transition } from '../../src/coordinator/state-machine.ts';
import type { BatchSource } from '../../src/data/batches.ts';
import { FragmentExchange } from '../../src/island/core/fragment-exchange.ts';
import {
  type IslandEffect,
  type IslandEvent,
  type IslandState,
  type Merged,
  newIsland,
} from '../../src/island/core/state.ts';
import { activity } from '../../src/island/core/state-machine.ts';
import { transitionIsland } from '../../src/island/features/table.ts';
import type { Trainer } from '../../src/ml/training/trainer.ts';
import { type Fragment, manifestOf, pack, unpack } from '../../src/outer/fragments/fragments.ts';
import type { OuterSettings } from '../../src/outer/settings.ts';
import { upCodecsOf } from '../../src/outer/up-codecs.ts';
import type { EncodedFragment } from '../../src/protocol/frame.ts';
import { NO_PROGRESS } from '../../src/protocol/messages.ts';
import type { Job } from '../../src/protocol/run-file/run-file.ts';
import { explainedStatus } from '../../src/protocol/status.ts';
import { OLDEST_PROTOCOL, PROTOCOL_VERSION } from '../../src/protocol/versions.ts';
import type { Random } from '../../src/util/random.ts';
import type { Attack, Regions } from './trial.ts';

/**
 * A run in virtual time: the machines of coordinator and islands with their aggregation and exchange, and real
 * trainers. What takes time is said by the trial (steps a second, latency), not by this machine.
 */
export interface VirtualOptions {
  readonly outer: OuterSettings;
  readonly steps: number;
  readonly fragments: readonly Fragment[];
  readonly initial: ReadonlyMap<string, Float32Array>;
  readonly trainers: readonly Trainer[];
  readonly sources: readonly BatchSource[];
  readonly speeds: readonly number[];
  readonly latencyS: number;
  readonly lost: number;
  readonly attack: Attack | undefined;
  readonly regions?: Regions | undefined;
  /** Of the last quarter of the islands: they hand in as the coordinator asks for it, and that takes as long as it does. */
  readonly thinBitsPerS?: number | undefined;
  readonly random: Random;
  /** Tokens that are merged at which the run ends; by its steps alone where left out. */
  readonly tokens?: number;
  /** When its owner's rules let an island train, asked so often; always where left out. */
  readonly rules?: { readonly everyMs: number; readonly trains: (island: number, atMs: number) => boolean };
}

export interface VirtualOutcome {
  readonly parameters: ReadonlyMap<string, Float32Array>;
  readonly merges: number;
  readonly mergedTokens: number;
  readonly trainedTokens: number;
  readonly bytes: number;
  /** Bytes up from the first island, by virtual second. */
  readonly upBySecond: ReadonlyMap<number, number>;
  readonly virtualS: number;
  /** Tokens that all islands could have trained in that time. */
  readonly possibleTokens: number;
}

interface Island {
  readonly name: string;
  readonly trainer: Trainer;
  readonly source: BatchSource;
  readonly exchange: FragmentExchange;
  readonly stepMs: number;
  /** Global parameters of each fragment, as the machine has them in its own `newest`. */
  readonly newest: Float32Array[];
  /** What the newest took the place of, and where the island was when it last handed in. */
  readonly before: Float32Array[];
  readonly handedIn: Float32Array[];
  /** Where it was when it told its region, and the average that came of it. */
  readonly told: Float32Array[];
  readonly region: Float32Array[];
  state: IslandState;
  nextMs: number;
  /** A step is under way, and ends at `nextMs`; what comes meanwhile is heeded then. */
  stepping: boolean;
  readonly later: (() => Promise<void>)[];
  tokens: number;
  steps: number;
}

type Met = (IslandEffect & { readonly kind: 'meet' })['content'];

const TICK_MS = 250;
/** While all rest. */
const QUIET_TICK_MS = 5_000;
const REST = explainedStatus('away', 'dirty-power', null);

export async function runVirtually(options: VirtualOptions): Promise<VirtualOutcome> {
  const world = new VirtualRun(options);
  await world.run();
  return world.outcome();
}

class VirtualRun {
  readonly #options: VirtualOptions;
  readonly #settings: RunSettings;
  readonly #aggregation: Aggregation;
  readonly #islands: readonly Island[];
  readonly #upBySecond = new Map<number, number>();
  #state: RunState;
  #nowMs = 0;
  /** Who has come of a region, by region, fragment and round. */
  readonly #meetings = new Map<string, readonly Island[]>();
  #mergedTokens = 0;
  #bytes = 0;
  /** What is on its way: in the order of its arrival. */
  #mail: { readonly atMs: number; readonly deliver: () => Promise<void> }[] = [];

  constructor(options: VirtualOptions) {
    const { outer, steps, tokens, fragments, initial, trainers, sources, speeds } = options;
    this.#options = options;
    this.#settings = {
      outer,
      steps,
      expectedIslands: trainers.length,
      stop: { tokens },
      evaluation: { everyMerges: 1e9, parts: 1 },
      checkpointEveryMerges: 1e9,
      // A contribution that is lost is waited for so long.
      leaseMs: 2_000,
      gatherMs: 60_000,
      // With them an update that is missed is taken to be still on a thin link, and its island is not asked again for many merges. A lost one is not on its way.
      upCodecs: options.lost > 0 ? [] : upCodecsOf(outer, fragments),
    };
    this.#state = initialState(this.#settings);
    this.#aggregation = new Aggregation(fragments, outer, { parameters: initial });
    const packed = fragments.map((fragment) => pack(fragment, initial));
    this.#islands = trainers.map((trainer, m) => ({
      name: `island-${String(m + 1).padStart(3, '0')}`,
      trainer,
      source: sources[m]!,
      exchange: new FragmentExchange(fragments, outer, packed),
      stepMs: 1000 / speeds[m % speeds.length]!,
      newest: [...packed],
      before: [...packed],
      handedIn: [],
      told: [],
      region: [],
      state: newIsland,
      nextMs: 0,
      stepping: false,
      later: [],
      tokens: 0,
      steps: 0,
    }));
  }

  async run(): Promise<void> {
    const versions = { protocol: PROTOCOL_VERSION, oldest: OLDEST_PROTOCOL };
    const challenge = { kind: 'challenge', ...versions, nonce: 'virtual', run: 'virtual' } as const;
    const admitted = {
      kind: 'admitted',
      protocol: PROTOCOL_VERSION,
      run: 'virtual',
      capabilities: [],
      leaseS: 2,
    } as const;
    for (const island of this.#islands) {
      await this.#tell(island, { kind: 'connected' });
      await this.#tell(island, { kind: 'told', message: challenge });
      await this.#tell(island, { kind: 'told', message: { ...admitted, capabilities: [] } });
      const { merges = 1 } = this.#options.regions ?? {};
      await this.#tell(island, { kind: 'told', message: { kind: 'region', merges } });
    }
    let tickMs = TICK_MS;
    let rulesMs = this.#options.rules === undefined ? Number.POSITIVE_INFINITY : 0;
    while (!isOver(this.#state.phase)) {
      const next = this.#islands.reduce((a, b) => (b.nextMs < a.nextMs ? b : a));
      const mail = this.#mail[0];
      this.#nowMs = Math.min(next.nextMs, tickMs, rulesMs, mail?.atMs ?? Number.POSITIVE_INFINITY);
      if (rulesMs <= this.#nowMs) {
        rulesMs += this.#options.rules!.everyMs;
        await this.#rule();
      } else if (mail !== undefined && mail.atMs <= this.#nowMs) {
        this.#mail.shift();
        await mail.deliver();
      } else if (tickMs <= this.#nowMs) {
        tickMs += this.#islands.every(({ state }) => state.rest !== null) ? QUIET_TICK_MS : TICK_MS;
        await this.#dispatch({ kind: 'tick' });
      } else await this.#live(next);
    }
  }

  /** What owners' rules say now. A step that is under way is finished. */
  async #rule(): Promise<void> {
    for (const [m, island] of this.#islands.entries()) {
      const rest = this.#options.rules!.trains(m, this.#nowMs) ? null : REST;
      if (rest === island.state.rest) continue;
      const tell = (): Promise<void> => this.#tell(island, { kind: 'ruled', rest });
      if (island.stepping) island.later.push(tell);
      else await tell();
    }
  }

  outcome(): VirtualOutcome {
    const seconds = this.#nowMs / 1000;
    const perStep = this.#islands.reduce((most, { tokens, steps }) => Math.max(most, tokens / Math.max(1, steps)), 0);
    return {
      parameters: this.#aggregation.state().parameters,
      merges: this.#state.merges,
      mergedTokens: this.#mergedTokens,
      trainedTokens: this.#islands.reduce((sum, { tokens }) => sum + tokens, 0),
      bytes: this.#bytes,
      upBySecond: this.#upBySecond,
      virtualS: seconds,
      possibleTokens: this.#islands.reduce((sum, { stepMs }) => sum + (this.#nowMs / stepMs) * perStep, 0),
    };
  }

  async #dispatch(event: Event): Promise<void> {
    const { state, effects } = transition(this.#settings, this.#state, event, this.#nowMs);
    this.#state = state;
    for (const effect of effects) await this.#perform(effect);
  }

  async #perform(effect: Effect): Promise<void> {
    const island = 'island' in effect ? this.#islands.find(({ name }) => name === effect.island) : undefined;
    switch (effect.kind) {
      case 'send-state':
        return this.#welcome(island!, effect.fragments);
      case 'send':
        return this.#tell(island!, { kind: 'told', message: effect.message });
      case 'merge': {
        const { fragment } = effect;
        const { encoded } = this.#aggregation.merge(fragment, effect.weights, effect.waiting);
        const { form, codec } = encoded;
        for (const name of effect.receivers) {
          const receiver = this.#islands.find((other) => other.name === name)!;
          const place = fragmentCursorOf(this.#settings, this.#state, fragment, name);
          const { runStep } = this.#state.fragments[fragment]!;
          const content: Merged = { kind: 'merged', ...place, runStep, form, codec };
          this.#bytes += encoded.payload.length;
          const arrive = () => this.#arrive(receiver, content, { ...encoded, payload: encoded.payload.slice() });
          this.#post(async () => {
            await this.#tell(receiver, { kind: 'told', message: { kind: 'place', ...place } });
            return receiver.stepping ? void receiver.later.push(arrive) : arrive();
          });
        }
        return;
      }
      case 'settle':
        return this.#aggregation.settle();
      case 'record':
        if (effect.record.kind === 'merge') {
          const { fragment, contributions } = effect.record;
          const share = this.#options.fragments[fragment]!.elements / this.#elements();
          this.#mergedTokens += share * contributions.reduce((sum, c) => sum + c.tokens, 0);
        }
        return;
      default:
        return;
    }
  }

  #elements(): number {
    return this.#options.fragments.reduce((sum, { elements }) => sum + elements, 0);
  }

  async #welcome(island: Island, fragments: readonly number[]): Promise<void> {
    const { outer } = this.#options;
    const job = { outer: { ...outer, strategy: 'auto' }, model: {} } as unknown as Job;
    const manifest = { ...manifestOf(this.#options.fragments), ...fallbackCodecs(this.#settings) };
    const welcome = { kind: 'welcome', run: 'virtual', job, manifest, hostKey: '', data: { kind: 'private' } } as const;
    const rest = { shard: { index: 0, count: 1 }, restore: null, fragments: [...fragments], beginnings: [] };
    await this.#tell(island, { kind: 'told', message: { ...welcome, ...rest } });
    await this.#tell(island, { kind: 'received', content: { kind: 'preparation' } });
    for (const fragment of fragments) {
      const place = fragmentCursorOf(this.#settings, this.#state, fragment, island.name);
      const { version, runStep } = this.#state.fragments[fragment]!;
      await this.#tell(island, { kind: 'told', message: { kind: 'place', ...place } });
      await this.#tell(island, { kind: 'received', content: { kind: 'global', fragment, version, runStep } });
    }
  }

  #post(deliver: () => Promise<void>, takesMs = 1_000 * this.#options.latencyS): void {
    const atMs = this.#nowMs + takesMs;
    const behind = this.#mail.findLastIndex((other) => other.atMs <= atMs);
    this.#mail.splice(behind + 1, 0, { atMs, deliver });
  }

  async #tell(island: Island, event: IslandEvent): Promise<void> {
    const { state, effects } = transitionIsland(island.state, event);
    island.state = state;
    for (const effect of effects) await this.#act(island, effect);
    // Who held goes on at once if it may.
    if (island.state.training && !island.stepping) island.nextMs = this.#nowMs;
  }

  async #act(island: Island, effect: IslandEffect): Promise<void> {
    const { name } = island;
    switch (effect.kind) {
      case 'hello':
        return this.#dispatch({ kind: 'joined', island: name, key: name, invitation: null, holds: [] });
      case 'prepare':
        return this.#tell(island, { kind: 'prepared', restored: null, clocks: null, place: 0 });
      case 'send':
        if (effect.message.kind === 'ready' && this.#options.thinBitsPerS !== undefined && this.#isThin(island))
          await this.#dispatch({ kind: 'link', island: name, upBitsPerS: this.#options.thinBitsPerS });
        if (effect.message.kind === 'due' || effect.message.kind === 'ready')
          await this.#dispatch({ ...effect.message, island: name });
        else if (effect.message.kind === 'standing') {
          const { due, ...said } = effect.message;
          await this.#dispatch({ kind: 'standing', island: name, standing: said, due });
        }
        return;
      case 'take': {
        const { fragment, keep, place } = effect;
        const layout = this.#options.fragments[fragment]!;
        const global = unpack(layout, island.newest[fragment]!);
        if (keep.kind === 'share') await island.trainer.write(global, keep);
        else {
          const from = island[keep.from === 'receipt' ? 'before' : 'handedIn'][fragment]!;
          await island.trainer.write(global, { kind: 'moved', from: unpack(layout, from) });
        }
        return island.trainer.moveTo(place);
      }
      case 'rebase':
        return island.exchange.rebase(effect.fragment, effect.version);
      case 'read':
        island.handedIn[effect.fragment] = await this.#copy(island, effect.fragment);
        return;
      case 'meet':
        return this.#meet(island, effect.content);
      case 'average': {
        const { fragment, place } = effect;
        const layout = this.#options.fragments[fragment]!;
        const from = unpack(layout, island.told[fragment]!);
        await island.trainer.write(unpack(layout, island.region[fragment]!), { kind: 'moved', from });
        return island.trainer.moveTo(place);
      }
      case 'contribute':
        return this.#contribute(island, effect);
      case 'evaluate':
        for (const part of effect.message.parts) {
          const answer = { evaluation: effect.message.evaluation, part, lossSum: 1, tokens: 1 };
          await this.#dispatch({ kind: 'evaluated', island: name, ...answer });
        }
        return;
      case 'save':
        return this.#dispatch({ kind: 'saved', island: name, checkpoint: effect.checkpoint });
      default:
        return;
    }
  }

  /** Where an island is with a fragment now. */
  async #copy({ trainer }: Island, fragment: number): Promise<Float32Array> {
    const { elements, tensors } = this.#options.fragments[fragment]!;
    const own = new Float32Array(elements);
    await trainer.read(
      tensors.map((t) => t.name),
      own,
    );
    return own;
  }

  /** Its neighbours are as fast as it is, and all come; between them nothing takes time. */
  async #meet(island: Island, { fragment, version, part }: Met): Promise<void> {
    const size = this.#options.regions!.islands;
    const first = Math.floor(this.#islands.indexOf(island) / size) * size;
    island.told[fragment] = await this.#copy(island, fragment);
    const key = `${first} ${fragment} ${version} ${part}`;
    const there = [...(this.#meetings.get(key) ?? []), island];
    this.#meetings.set(key, there);
    if (there.length < size) return;
    this.#meetings.delete(key);
    const mean = new Float32Array(island.told[fragment].length);
    for (const { told } of there) for (let i = 0; i < mean.length; i++) mean[i]! += told[fragment]![i]! / size;
    for (const neighbour of there) {
      neighbour.region[fragment] = mean;
      const met = (): Promise<void> => this.#tell(neighbour, { kind: 'met', fragment, version });
      if (neighbour.stepping) neighbour.later.push(met);
      else await met();
    }
  }

  async #contribute(
    island: Island,
    { content, stepsSinceRead, thrifty }: IslandEffect & { readonly kind: 'contribute' },
  ): Promise<void> {
    const { fragment, version, round, steps, tokens } = content;
    if (stepsSinceRead === null) island.handedIn[fragment] = await this.#copy(island, fragment);
    const own = island.handedIn[fragment]!.slice();
    this.#lie(island, fragment, own);
    const encoded = island.exchange.contribute(fragment, own, round, thrifty);
    this.#bytes += encoded.payload.length;
    if (island === this.#islands[0]) {
      const second = Math.floor(this.#nowMs / 1000);
      this.#upBySecond.set(second, (this.#upBySecond.get(second) ?? 0) + encoded.payload.length);
    }
    if (this.#options.random.uniform() < this.#options.lost) return;
    const event = { kind: 'contributed', island: island.name, fragment, version, round, steps, tokens } as const;
    const arrive = async (): Promise<void> => {
      if (!isAwaited(this.#settings, this.#state, event)) return;
      const { length } = this.#aggregation.contribute(fragment, island.name, encoded);
      await this.#dispatch({ ...event, length });
    };
    const { thinBitsPerS } = this.#options;
    if (thinBitsPerS !== undefined && this.#isThin(island))
      this.#post(arrive, (8_000 * encoded.payload.length) / thinBitsPerS);
    else await arrive();
  }

  #isThin(island: Island): boolean {
    return this.#islands.indexOf(island) >= (3 * this.#islands.length) / 4;
  }

  /** Puts something else in the place of where a lying island is with a fragment. */
  #lie(island: Island, fragment: number, own: Float32Array): void {
    const { attack, random } = this.#options;
    if (attack === undefined || this.#islands.indexOf(island) >= this.#islands.length / 4) return;
    const base = island.newest[fragment]!;
    const length = Math.sqrt(own.reduce((sum, x, i) => sum + (x - base[i]!) ** 2, 0) / own.length);
    for (let i = 0; i < own.length; i++) {
      const moved = own[i]! - base[i]!;
      if (attack === 'noise') own[i] = own[i]! + 100 * length * random.normal();
      else own[i] = base[i]! + (attack === 'sign-flip' ? -4 : 100) * moved;
    }
  }

  async #arrive(island: Island, content: Merged, encoded: EncodedFragment): Promise<void> {
    await this.#tell(island, { kind: 'received', content });
    island.before[content.fragment] = island.newest[content.fragment]!;
    const { fragment, version, round } = content;
    island.newest[fragment] = island.exchange.receive(fragment, version, encoded, round);
    await this.#tell(island, { kind: 'opened', content });
  }

  async #live(island: Island): Promise<void> {
    if (island.stepping) await this.#finishStep(island);
    for (let next = island.later.shift(); next !== undefined; next = island.later.shift()) await next();
    const { state, activity: next } = activity(island.state, this.#nowMs);
    island.state = state;
    island.stepping = next.kind === 'step';
    island.nextMs =
      next.kind === 'step'
        ? this.#nowMs + island.stepMs
        : Math.min(next.untilMs, this.#nowMs + (island.state.rest === null ? TICK_MS : QUIET_TICK_MS));
  }

  async #finishStep(island: Island): Promise<void> {
    island.stepping = false;
    const result = await island.trainer.step(island.source(island.trainer.steps));
    island.tokens += result.tokens;
    island.steps++;
    const progress = { ...NO_PROGRESS, step: island.trainer.steps, tokens: island.tokens };
    const computeS = (island.steps * island.stepMs) / 1000;
    await this.#dispatch({ kind: 'progress', island: island.name, progress: { ...progress, computeS } });
    await this.#tell(island, { kind: 'stepped', tokens: result.tokens, stepMs: island.stepMs });
  }
}
