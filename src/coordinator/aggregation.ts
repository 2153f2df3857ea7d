import { type Agreement, cosineOf, Sample } from '../outer/agreement.ts';
import { addPayload, chunkBounds, squaresIn } from '../outer/chunks.ts';
import { type Codec, codecFor, malformed, squaresOf } from '../outer/codecs/index.ts';
import { addContribution, openContribution, packUpdate, packWhole } from '../outer/encoded-fragment.ts';
import { type Fragment, pack, unpack } from '../outer/fragments.ts';
import {
  type Contribution,
  contributionOf,
  type MergeRule,
  mergeFragment,
  type PseudoGradient,
  stepFragment,
} from '../outer/merge.ts';
import { freshFragment, type GlobalFragment, outerStepAlong, type Target } from '../outer/outer-optimizer.ts';
import { type OuterSettings, sendsWhole } from '../outer/settings.ts';
import { mergeRuleOf } from '../outer/shared-momentum.ts';
import { statisticsOffset } from '../outer/statistics.ts';
import { type Exchanging, upCodecsOf } from '../outer/up-codecs.ts';
import { maskedBytes, openSum, openWithinClip } from '../privacy/secure-sum/masked.ts';
import type { Mask } from '../privacy/secure-sum/masks.ts';
import { fixedPointOf } from '../privacy/secure-sum/sum-rule.ts';
import { openWhole } from '../privacy/secure-sum/whole-numbers.ts';
import type { NumberCodecName } from '../protocol/codec-names.ts';
import type { EncodedFragment, MaskedFragment } from '../protocol/frame.ts';
import type { AggregationState, StatePart } from './state-pieces.ts';

export type AggregationSettings = MergeRule &
  Exchanging &
  Pick<OuterSettings, 'downCodec' | 'errorFeedback' | 'pull' | 'differentialPrivacy' | 'tailAverage'> &
  Partial<Pick<OuterSettings, 'fragments'>>;

/** A fragment of the run: its parameters, outer optimizer state, and the state of its downward codec. */
interface GlobalState {
  readonly layout: Fragment;
  /** Those that contributions may come in, the run's own first. */
  readonly up: readonly [Codec, ...Codec[]];
  readonly down: Codec;
  readonly global: GlobalFragment;
  readonly residual: Float32Array;
  readonly memory: Float32Array;
  /** From θ to the mean of all merged models (`outer.tailAverage`); empty where none is kept. */
  readonly tail: Float32Array;
}

/** Stores encoded contributions until their merge. */
export interface PayloadBuffer {
  /** @returns fetches the payload again, as often as wanted, until {@link clear} */
  put(payload: EncodedFragment['payload']): () => EncodedFragment['payload'];
  clear(): void;
}

/** Islands whose directions are told, of one merge. */
const MOST_SAMPLED = 64;

/** In memory. */
const memoryBuffer = (): PayloadBuffer => ({ put: (payload) => () => payload, clear: () => {} });

/** What a secure sum is made of: whose payloads, and the masks that are left in their sum. */
export interface OpenedSum {
  readonly islands: readonly string[];
  readonly masks: readonly Mask[];
  /** For how many sites the numbers leave room. */
  readonly sites: number;
  /** Of an adaptive clip: what the numbers are told in. */
  readonly clipScale?: number | undefined;
}

/** The same, or with its masks added up. */
export type LeftSum = Omit<OpenedSum, 'masks'> & { readonly masks: readonly Mask[] | Uint32Array };

interface Waiting {
  readonly form: EncodedFragment['form'];
  readonly codec: Codec;
  readonly payload: () => EncodedFragment['payload'];
  readonly squares: number;
}

/** A chunk of a fragment, as the island sends it that has added it up (`outer.topology: butterfly`). */
export interface ChunkSum {
  readonly chunk: number;
  readonly count: number;
  readonly codec: NumberCodecName;
  readonly payload: Uint8Array<ArrayBuffer>;
  /** No sum of its parts is longer. */
  readonly mostLength: number;
}

/** What came of a contribution: its length ‖Δₘ‖, and whether it waits for its merge. */
export interface Measured {
  readonly length: number;
  readonly kept: boolean;
}

/** What to send, the averaged pseudo-gradient that led to it, and how islands agreed on it. */
interface Merged {
  readonly encoded: EncodedFragment;
  readonly delta: Float32Array;
  readonly agreement: Agreement;
  /** Share of the updates that were within an adaptive clip. */
  readonly within?: number;
}

/** Of one island, where it may be known. */
interface Sampled {
  readonly island: string;
  readonly squares: number;
  readonly sample: Sample;
}

/** The run's tensors, and the contributions that wait, still encoded, for their merge. */
export class Aggregation {
  readonly fragments: readonly Fragment[];
  readonly #settings: AggregationSettings;
  readonly #states: GlobalState[];
  readonly #buffers: readonly PayloadBuffer[];
  /** Updates under masks, of the sum that is under way. */
  readonly #masked: { session: string; readonly payloads: Map<string, Waiting['payload']> }[];
  readonly #waiting: Map<string, Waiting>[];
  /** Of each fragment, what islands have added up among each other of the merge that is under way. */
  readonly #reduced: (Float32Array | undefined)[] = [];
  /** Of the newest merge of each fragment. */
  readonly #directions: Sample[] = [];
  /** Scratch for θ before it is encoded; as large as the largest fragment. */
  readonly #scratch: Float32Array;

  /** @param state what is left out is as before the first merge; parameters are zero then, and written through {@link array} */
  constructor(
    fragments: readonly Fragment[],
    settings: AggregationSettings,
    state: Partial<AggregationState>,
    newBuffer: () => PayloadBuffer = memoryBuffer,
  ) {
    const exact = sendsWhole(settings);
    const thrifty = upCodecsOf(settings, fragments).slice(1);
    this.fragments = fragments;
    this.#settings = settings;
    this.#states = fragments.map((layout, i) => {
      const kept = (arrays: ReadonlyMap<string, Float32Array> | undefined): Float32Array | undefined =>
        arrays === undefined || arrays.size === 0 ? undefined : pack(layout, arrays);
      const fresh = freshFragment(kept(state.parameters) ?? new Float32Array(layout.elements), settings);
      const down = codecFor(exact ? 'f32' : settings.downCodec, layout);
      return {
        layout,
        up: [codecFor(settings.upCodec, layout), ...thrifty.map(({ codec }) => codecFor(codec, layout))],
        down,
        global: {
          ...fresh,
          velocity: kept(state.velocity) ?? fresh.velocity,
          second: kept(state.second) ?? fresh.second,
          steps: state.steps?.[i] ?? 0,
        },
        // An exact codec leaves no residual.
        residual: exact ? new Float32Array(0) : (kept(state.residual) ?? new Float32Array(layout.elements)),
        memory: state.memories?.[i] ?? new Float32Array(down.memoryElements),
        tail: kept(state.tail) ?? new Float32Array(settings.tailAverage > 0 ? layout.elements : 0),
      };
    });
    this.#scratch = new Float32Array(exact ? 0 : Math.max(...fragments.map(({ elements }) => elements)));
    this.#waiting = fragments.map(() => new Map());
    this.#masked = fragments.map(() => ({ session: '', payloads: new Map() }));
    this.#buffers = fragments.map(newBuffer);
  }

  /** The codec that contributions to a fragment usually have. */
  codec(fragment: number): Codec {
    return this.#states[fragment]!.up[0];
  }

  /** Bytes that a contribution to a fragment may have at most. */
  static mostBytes(
    layout: Fragment,
    { upCodec, secureAggregation }: Pick<OuterSettings, 'upCodec' | 'secureAggregation'>,
  ): number {
    if (secureAggregation !== undefined) return maskedBytes(layout.elements);
    return Math.max(4 * layout.elements, codecFor(upCodec, layout).mostBytes);
  }

  /**
   * Keeps what an island contributes to a fragment until its merge; a later contribution replaces an earlier one.
   *
   * @param encoded the difference to a version of the fragment that is not too old: the caller's check
   * @param mostLength a longer one is measured and not kept (`length-bound.ts`)
   * @throws HelioError HELIO-4004 when it cannot be read, HELIO-4008 when it is not finite; HELIO-3002 and the like when the coordinator cannot keep it
   */
  contribute(
    fragment: number,
    island: string,
    encoded: EncodedFragment,
    mostLength = Number.POSITIVE_INFINITY,
  ): Measured {
    const { up, global } = this.#states[fragment]!;
    const codec = up.find(({ name }) => name === encoded.codec);
    if (codec === undefined)
      throw malformed(`it comes in ${encoded.codec}, and the run has ${up.map(({ name }) => name).join(', ')}`);
    const gradient = openContribution(encoded, codec, global.parameters);
    const length = Math.sqrt(gradient.squares);
    if (length > mostLength) return { length, kept: false };
    const payload = this.#buffers[fragment]!.put(encoded.payload);
    this.#waiting[fragment]!.set(island, {
      form: encoded.form,
      codec,
      payload,
      squares: gradient.squares,
    });
    return { length, kept: true };
  }

  /**
   * Merges what the named islands contributed, in their order, and forgets it.
   *
   * @param later whose contributions are for the next merge, where they have come
   */
  merge(
    fragment: number,
    weights: readonly { readonly island: string; readonly weight: number }[],
    later: readonly string[] = [],
  ): Merged {
    const waiting = this.#waiting[fragment]!;
    const state = this.#states[fragment]!;
    const samples: Sampled[] = [];
    const contributions = weights.map(({ island, weight }) => {
      const { form, codec, payload, squares } = waiting.get(island)!;
      const addTo: PseudoGradient['addTo'] = (sum, scale) => {
        const sample = samples.length < MOST_SAMPLED ? new Sample(state.layout.elements) : undefined;
        if (sample !== undefined) samples.push({ island, squares, sample });
        addContribution({ form, payload: payload() }, codec, state.global.parameters, sum, scale, sample);
      };
      return { squares, addTo, weight };
    });
    const merged = this.#merge(fragment, contributions, samples);
    this.#keepOnly(fragment, later);
    return merged;
  }

  #keepOnly(fragment: number, later: readonly string[]): void {
    const waiting = this.#waiting[fragment]!;
    const kept = later.flatMap((island) => {
      const one = waiting.get(island);
      return one === undefined ? [] : [{ island, one, payload: one.payload().slice() }];
    });
    waiting.clear();
    this.#buffers[fragment]!.clear();
    for (const { island, one, payload } of kept)
      waiting.set(island, { ...one, payload: this.#buffers[fragment]!.put(payload) });
  }

  /**
   * Keeps the sum of one chunk until the merge.
   *
   * @returns false where no sum of its parts can be so long
   * @throws HelioError HELIO-4004 when its size is wrong
   */
  takeChunk(fragment: number, { chunk, count, codec, payload, mostLength }: ChunkSum): boolean {
    const { elements } = this.fragments[fragment]!;
    const { begin, end } = chunkBounds(elements, count, chunk);
    // Not finite is not shorter either.
    if (!(Math.sqrt(squaresIn(codec, end - begin, payload)) <= mostLength)) return false;
    this.#reduced[fragment] ??= new Float32Array(elements);
    const place = this.#reduced[fragment].subarray(begin, end);
    place.fill(0);
    addPayload(place, codec, payload, 1);
    return true;
  }

  /** What came of chunks is for a merge that will not be. */
  dropChunks(fragment: number): void {
    this.#reduced[fragment] = undefined;
  }

  /** Merges what islands have added up among each other, and what others have handed in here: to the outer optimizer it is one contribution. */
  mergeReduced(
    fragment: number,
    others: readonly { readonly island: string; readonly scale: number }[],
    later: readonly string[] = [],
  ): Merged {
    const { global, layout } = this.#states[fragment]!;
    const waiting = this.#waiting[fragment]!;
    const sum = this.#reduced[fragment] ?? new Float32Array(layout.elements);
    for (const { island, scale } of others) {
      const { form, codec, payload } = waiting.get(island)!;
      addContribution({ form, payload: payload() }, codec, global.parameters, sum, scale);
    }
    this.dropChunks(fragment);
    this.#keepOnly(fragment, later);
    return this.#merge(fragment, [contributionOf(sum, 1)]);
  }

  #merge(fragment: number, contributions: readonly Contribution[], samples: readonly Sampled[] = []): Merged {
    const state = this.#states[fragment]!;
    const into = this.#target(state);
    const rule = mergeRuleOf(this.#settings, fragment);
    return this.#averaging(fragment, () => {
      const { merged, delta } = mergeFragment(state.layout, state.global, contributions, rule, into);
      const agreement = this.#agreement(fragment, delta, samples);
      return { encoded: this.#adopt(fragment, state, merged), delta, agreement };
    });
  }

  /**
   * Lets θ move, and the mean of all merged models with it: the n-th weighs n^γ. It is kept as a difference to θ, which is nothing at first, and
   * nothing too where a run goes on that had none.
   */
  #averaging<T>(fragment: number, move: () => T): T {
    const { tail, global } = this.#states[fragment]!;
    for (let i = 0; i < tail.length; i++) tail[i] = tail[i]! + global.parameters[i]!;
    const result = move();
    const { parameters, steps } = this.#states[fragment]!.global;
    const { tailAverage } = this.#settings;
    const before = 1 - (tailAverage + 1) / (steps + tailAverage);
    for (let i = 0; i < tail.length; i++) tail[i] = before * (tail[i]! - parameters[i]!);
    return result;
  }

  /** Takes the mean of all merged models as the newest: what a run ends with. */
  settle(): void {
    for (const [fragment, state] of this.#states.entries()) {
      const { tail, global } = state;
      for (let i = 0; i < tail.length; i++) global.parameters[i] = global.parameters[i]! + tail[i]!;
      tail.fill(0);
      this.#states[fragment] = { ...state, global: { ...global, steps: global.steps + 1 } };
    }
  }

  #agreement(fragment: number, delta: Float32Array, samples: readonly Sampled[]): Agreement {
    const before = this.#directions[fragment];
    const direction = this.#direct(fragment, delta);
    const correlation = before === undefined ? null : cosineOf(direction, before);
    return {
      length: Math.sqrt(squaresOf(delta.subarray(0, statisticsOffset(this.fragments[fragment]!)))),
      islands: samples.map(({ island, squares, sample }) => ({
        island,
        length: Math.sqrt(squares),
        cosine: cosineOf(sample, direction),
      })),
      correlation,
      outerStep: outerStepAlong(this.#settings, correlation),
    };
  }

  /** Remembers where a merge went, for the next one. */
  #direct(fragment: number, delta: Float32Array): Sample {
    const direction = new Sample(delta.length);
    direction.take(delta.subarray(0, statisticsOffset(this.fragments[fragment]!)), 0);
    this.#directions[fragment] = direction;
    return direction;
  }

  /**
   * Keeps an update under masks. What was handed in for an earlier sum is forgotten, as its masks fit no other.
   *
   * @throws HelioError HELIO-4004 when it has another length than the fragment
   */
  contributeMasked(fragment: number, session: string, island: string, payload: MaskedFragment['payload']): void {
    const masked = this.#masked[fragment]!;
    const bytes = maskedBytes(this.fragments[fragment]!.elements);
    if (payload.length !== bytes) throw malformed(`it has ${payload.length} bytes under masks instead of ${bytes}`);
    if (masked.session !== session) {
      masked.payloads.clear();
      this.#buffers[fragment]!.clear();
      masked.session = session;
    }
    masked.payloads.set(island, this.#buffers[fragment]!.put(payload));
  }

  /** Merges the mean of a secure sum (of a question the sum itself), which is all that is ever known of its updates: to the outer optimizer it is one contribution. */
  mergeSum(fragment: number, { islands, masks, sites, clipScale = 1 }: LeftSum): Merged {
    const { payloads } = this.#masked[fragment]!;
    const { secureAggregation, differentialPrivacy } = this.#settings;
    const { elements } = this.fragments[fragment]!;
    const handedIn = islands.map((island) => payloads.get(island)!);
    const fixed = fixedPointOf({ secureAggregation: secureAggregation!, differentialPrivacy }, sites);
    const opened = secureAggregation!.whole
      ? { mean: openWhole(handedIn, elements, masks as readonly Mask[]) }
      : differentialPrivacy?.adaptiveClip
        ? openWithinClip(handedIn, elements, masks, fixed)
        : { mean: openSum(handedIn, elements, masks, fixed) };
    payloads.clear();
    this.#buffers[fragment]!.clear();
    const { mean, ...said } = opened;
    if (clipScale !== 1) for (let i = 0; i < mean.length; i++) mean[i] = mean[i]! * clipScale;
    return { ...this.#merge(fragment, [contributionOf(mean, 1)]), ...said };
  }

  /** Replays the outer step of an earlier merge from its averaged pseudo-gradient. */
  follow(fragment: number, delta: Float32Array): void {
    const state = this.#states[fragment]!;
    const rule = mergeRuleOf(this.#settings, fragment);
    this.#direct(fragment, delta);
    this.#averaging(fragment, () =>
      this.#adopt(fragment, state, stepFragment(state.layout, state.global, delta, rule, this.#target(state))),
    );
  }

  /** Where the outer step goes: over what it starts from, but for θ where that is still needed to send the difference. */
  #target({ global }: GlobalState): Target {
    const { parameters, velocity, second } = global;
    const exact = sendsWhole(this.#settings);
    return { parameters: exact ? parameters : this.#scratch.subarray(0, parameters.length), velocity, second };
  }

  /**
   * Makes what was merged the fragment's state. With a lossy codec the coordinator takes as its own what the islands will have, and keeps the
   * rest for the next merge: all sides hold the same bits.
   *
   * @returns what to send to everyone who has the previous version
   */
  #adopt(fragment: number, state: GlobalState, merged: GlobalFragment): EncodedFragment {
    if (sendsWhole(this.#settings)) {
      this.#states[fragment] = { ...state, global: merged };
      return packWhole(merged.parameters);
    }
    const update = {
      parameters: merged.parameters,
      base: state.global.parameters,
      residual: state.residual,
      sign: 1,
      memory: state.memory,
      inPlace: true,
    } as const;
    const { encoded, arrives, residual, memory } = packUpdate(state.down, update, this.#settings.errorFeedback);
    this.#states[fragment] = { ...state, global: { ...merged, parameters: arrives }, residual, memory };
    return encoded;
  }

  /** Outer steps taken: the fragment's version. */
  version(fragment: number): number {
    return this.#states[fragment]!.global.steps;
  }

  /** The whole fragment as it is now, for islands that join. */
  whole(fragment: number): EncodedFragment {
    return packWhole(this.#states[fragment]!.global.parameters);
  }

  /** The numbers of a part of a fragment where they lie; none where nothing of the kind is kept. */
  array(part: StatePart, fragment: number): Float32Array {
    const { global, residual, memory, tail } = this.#states[fragment]!;
    switch (part) {
      case 'parameters':
      case 'velocity':
      case 'second':
        return global[part];
      case 'residual':
        return residual;
      case 'memory':
        return memory;
      case 'tail':
        return tail;
    }
  }

  state(): AggregationState {
    const collect = (part: (state: GlobalState) => Float32Array): ReadonlyMap<string, Float32Array> =>
      new Map(
        this.#states.flatMap((state) => (part(state).length === 0 ? [] : [...unpack(state.layout, part(state))])),
      );
    return {
      parameters: collect(({ global }) => global.parameters),
      velocity: collect(({ global }) => global.velocity),
      second: collect(({ global }) => global.second),
      residual: collect(({ residual }) => residual),
      tail: collect(({ tail }) => tail),
      memories: this.#states.map(({ memory }) => memory),
      steps: this.#states.map(({ global }) => global.steps),
    };
  }
}
