import type { Agreement, SliceAgreement } from '../../exchange/outer/agreement.ts';
import { chunkedMean } from '../../exchange/outer/chunked-mean.ts';
import { addPayload, chunkBounds, squaresIn } from '../../exchange/outer/chunks.ts';
import { type Codec, codecFor, squaresOf } from '../../exchange/outer/codecs/index.ts';
import { squaresOfCodes } from '../../exchange/outer/codecs/numbers.ts';
import { addContribution, openContribution, packWhole } from '../../exchange/outer/encoded-fragment.ts';
import { type Fragment, pack, unpack } from '../../exchange/outer/fragments/fragments.ts';
import { statisticsOffset } from '../../exchange/outer/fragments/statistics.ts';
import {
  averageUpdates,
  type Contribution,
  contributionOf,
  type MergeRule,
  type PseudoGradient,
  scalesOf,
} from '../../exchange/outer/merge.ts';
import type { OuterSettings } from '../../exchange/outer/settings.ts';
import { mergeRuleOf } from '../../exchange/outer/shared-momentum.ts';
import type { SliceLayout } from '../../exchange/outer/slices.ts';
import type { OuterRates } from '../../exchange/outer/strategies.ts';
import type { Exchanging } from '../../exchange/outer/up-codecs.ts';
import { maskedBytes } from '../../exchange/privacy/secure-sum/masked.ts';
import { type CodecName, codecParts, type NumberCodecName } from '../../exchange/protocol/codec-names.ts';
import { decodeFloats, type EncodedFragment, type MaskedFragment } from '../../exchange/protocol/frame.ts';
import { type Floats, loadFloats } from '../../util/floats.ts';
import { acceptedCodecsOf, requireCodec } from './accepted-codecs.ts';
import { AgreementMeter, type SampledUpdate } from './agreement-meter.ts';
import { type ColdStorage, GlobalState } from './global-state.ts';
import { MaskedSum, type MaskedSumInput, type PayloadBuffer } from './masked-sum.ts';
import type { AggregationState, StatePart } from './state-pieces.ts';

export type { MaskedSumInput, PayloadBuffer, UnmaskedSum } from './masked-sum.ts';

export type AggregationSettings = MergeRule &
  Exchanging &
  Pick<OuterSettings, 'downCodec' | 'errorFeedback' | 'pull' | 'differentialPrivacy' | 'tailAverage'> &
  Partial<Pick<OuterSettings, 'fragments' | 'topology' | 'handOver' | 'elastic' | 'sliceElements'>>;

/** Maximum number of islands per merge for which cosine similarity is reported. */
const MAX_SAMPLED = 64;

const memoryBuffer = (): PayloadBuffer => ({ put: (payload) => () => payload, clear: () => {} });

/** A validated update. */
interface PendingUpdate extends Pick<EncodedFragment, 'form' | 'codec'> {
  readonly payload: () => EncodedFragment['payload'];
  /** The squared norm of the whole update, also where `payload` is one slice of it. */
  readonly squares: number;
}

/** The sum of one chunk of a fragment, computed by an island (`outer.topology: butterfly`). */
export interface ChunkSum {
  readonly chunk: number;
  readonly count: number;
  readonly codec: NumberCodecName;
  readonly payload: Uint8Array<ArrayBuffer>;
  /** Upper bound on the L2 norm of the summed update, from the norms of the islands' updates. */
  readonly mostLength: number;
}

/** The norm ‖Δₘ‖ of an update, and whether the update was stored for the merge. */
export interface UpdateNorm {
  readonly length: number;
  readonly kept: boolean;
}

/** The encoded broadcast, the averaged pseudo-gradient, and statistics on how well the updates agreed. */
export interface Merged {
  readonly encoded: EncodedFragment;
  readonly delta: Float32Array;
  /** Set if the merge copied one island's parameters. `delta` then holds those, for {@link Aggregation.followCopy}. */
  readonly isCopy?: true;
  readonly agreement: Agreement;
  readonly sliceAgreement: SliceAgreement;
  /** The fraction of updates whose norm was within the adaptive clipping bound. */
  readonly within?: number;
}

export type Weights = readonly { readonly island: string; readonly weight: number }[];

/**
 * Holds tensors and their pending, still encoded updates, and computes merges. A merge worker has one for each slice,
 * which is then its only fragment.
 */
export class Aggregation {
  readonly fragments: readonly SliceLayout[];
  readonly #settings: AggregationSettings;
  readonly #states: readonly GlobalState[];
  readonly #buffers: readonly PayloadBuffer[];
  /** Masked updates of the current secure sum, by fragment. */
  readonly #masked: readonly MaskedSum[];
  readonly #pending: Map<string, PendingUpdate>[];
  /** The butterfly sum of the current merge, by fragment. */
  readonly #reduced: (Float32Array | undefined)[] = [];
  readonly #meters: readonly AgreementMeter[];
  readonly #accepted: readonly CodecName[];
  /** By fragment: the codecs that were used so far. */
  readonly #codecs: Map<CodecName, Codec>[];

  /** Parts missing from `state` get initial values. Missing parameters are zero until set through {@link part}. */
  constructor(
    fragments: readonly SliceLayout[],
    settings: AggregationSettings,
    state: Partial<AggregationState>,
    newBuffer: () => PayloadBuffer = memoryBuffer,
    cold: ColdStorage = (length) => new Float32Array(length),
  ) {
    this.fragments = fragments;
    this.#settings = settings;
    this.#accepted = acceptedCodecsOf(settings, fragments);
    this.#codecs = fragments.map(() => new Map());
    this.#states = fragments.map((layout, i) => {
      const global = new GlobalState(layout, settings, state.steps?.[i] ?? 0, cold);
      for (const part of ['parameters', 'velocity', 'second', 'residual', 'tail'] as const) {
        const arrays = state[part];
        if (arrays !== undefined && arrays.size > 0 && global[part].length > 0)
          global[part].set(pack(layout, arrays), 0);
      }
      global.memory = state.memories?.[i] ?? global.memory;
      return global;
    });
    this.#pending = fragments.map(() => new Map());
    this.#buffers = fragments.map(newBuffer);
    this.#masked = fragments.map(({ elements }, i) => new MaskedSum(elements, this.#buffers[i]!));
    this.#meters = fragments.map((layout) => new AgreementMeter(layout));
  }

  /** A codec for updates to a fragment. Default: the run's own. */
  codec(fragment: number, name = this.#settings.upCodec): Codec {
    const codec = this.#codecs[fragment]!.get(name) ?? codecFor(name, this.fragments[fragment]!);
    this.#codecs[fragment]!.set(name, codec);
    return codec;
  }

  /** Maximum size in bytes of an update to a fragment. */
  static mostBytes(
    layout: Fragment,
    { upCodec, secureAggregation }: Pick<OuterSettings, 'upCodec' | 'secureAggregation'>,
  ): number {
    if (secureAggregation !== undefined) return maskedBytes(layout.elements);
    return Math.max(4 * layout.elements, codecFor(upCodec, layout).mostBytes);
  }

  /**
   * Stores an island's update until the merge, replacing any earlier one.
   *
   * @param encoded a difference to a recent version of the fragment; the caller checks staleness
   * @param maxNorm an update with a larger norm is measured but not stored (`norm-outliers.ts`)
   * @throws HelioError HELIO-4004 if it cannot be decoded, HELIO-4008 if it is not finite, HELIO-3002 to 3004 if it
   * cannot be stored
   */
  contribute(
    fragment: number,
    island: string,
    encoded: EncodedFragment,
    maxNorm = Number.POSITIVE_INFINITY,
  ): UpdateNorm {
    requireCodec(this.#accepted, encoded.codec);
    const { squares } = this.measure(fragment, encoded);
    const length = Math.sqrt(squares);
    if (length > maxNorm) return { length, kept: false };
    this.add(fragment, island, { ...encoded, payload: this.#buffers[fragment]!.put(encoded.payload), squares });
    return { length, kept: true };
  }

  /** Validates an update, and returns its squared norm. @throws HelioError as {@link contribute} */
  measure(fragment: number, encoded: EncodedFragment): { readonly squares: number } {
    const { elements, within } = this.fragments[fragment]!;
    const { form, codec, payload } = encoded;
    // The norm of a whole fragment must equal the one that islands and relays compute.
    const squares = within !== undefined && form === 'update' ? squaresOfCodes(codec, elements, payload) : undefined;
    const { parameters } = this.#states[fragment]!;
    return { squares: squares ?? openContribution(encoded, this.codec(fragment, codec), parameters).squares };
  }

  /** Like {@link contribute}, for an update that the caller has measured and keeps until the merge. */
  add(fragment: number, island: string, update: PendingUpdate): void {
    this.#pending[fragment]!.set(island, update);
  }

  /**
   * Averages the named updates in order, takes the outer step, and drops all updates but those of `later`.
   *
   * @param rates replaces the run's outer learning rate and momentum, and in a replay its averaging rule
   * @param needsDelta false allows a faster merge that reads all payloads at once, and returns an empty `delta`
   */
  merge(
    fragment: number,
    weights: Weights,
    later: readonly string[] = [],
    rates?: Partial<MergeRule>,
    needsDelta = true,
  ): Merged {
    const merged =
      this.#copy(fragment, weights, rates) ??
      (needsDelta ? undefined : this.#mergeInChunks(fragment, weights, rates)) ??
      this.#mergeUpdates(fragment, weights, rates);
    this.#keepOnly(fragment, later);
    return merged;
  }

  #mergeUpdates(fragment: number, weights: Weights, rates?: Partial<MergeRule>): Merged {
    const waiting = this.#pending[fragment]!;
    const state = this.#states[fragment]!;
    const meter = this.#meters[fragment]!;
    const samples: SampledUpdate[] = [];
    const contributions = weights.map(({ island, weight }) => {
      const { form, codec, payload, squares } = waiting.get(island)!;
      const addTo: PseudoGradient['addTo'] = (sum, scale) => {
        const sample = samples.length < MAX_SAMPLED ? meter.newSample() : undefined;
        if (sample !== undefined) samples.push({ island, squares, sample });
        addContribution(
          { form, payload: payload() },
          this.codec(fragment, codec),
          state.parameters,
          sum,
          scale,
          sample,
        );
      };
      return { squares, addTo, weight };
    });
    return this.#merge(fragment, contributions, samples, rates);
  }

  /** Gives the bits of {@link #mergeUpdates} without an array for Δ. @returns undefined if the merge needs one */
  #mergeInChunks(fragment: number, weights: Weights, rates?: Partial<MergeRule>): Merged | undefined {
    const state = this.#states[fragment]!;
    const rule = mergeRuleOf({ ...this.#settings, ...rates }, state.layout.index);
    const present = weights
      .filter(({ weight }) => weight > 0)
      .map(({ island, weight }) => ({ island, weight, ...this.#pending[fragment]!.get(island)! }));
    const isDense = present.every(({ form, codec }) => form === 'update' && codecParts(codec).kind === 'numbers');
    if (!state.isChunked || rule.averaging !== 'mean' || present.length === 0 || !isDense) return undefined;
    const meter = this.#meters[fragment]!;
    const lengths = present.map(({ weight, squares }) => ({ weight, length: Math.sqrt(squares) }));
    const scales = scalesOf(lengths, rule.normBound);
    const samples = present.slice(0, MAX_SAMPLED).map((update) => ({ ...update, sample: meter.newSample() }));
    const updates = present.map(({ codec, payload }, m) => ({
      codec: codecParts(codec).numbers,
      payload: payload(),
      scale: scales[m]!,
      sample: samples[m]?.sample,
    }));
    const mean = chunkedMean(state.layout.elements, updates);
    const direction = meter.newSample();
    let squares = 0;
    const encoded = state.advance((begin, end) => {
      const delta = mean(begin, end);
      direction.take(delta, begin);
      squares += squaresOf(delta);
      return delta;
    }, rule);
    return {
      encoded,
      delta: new Float32Array(0),
      ...meter.measure({ direction, squares }, samples, { ...this.#settings, ...rates }),
    };
  }

  /** In a run that hands over, the parameters of an island that trains alone become the global ones, bit for bit. */
  #copy(fragment: number, weights: Weights, rates?: Partial<MergeRule>): Merged | undefined {
    const state = this.#states[fragment]!;
    const rule = { ...this.#settings, ...rates };
    const [only, other] = weights.filter(({ weight }) => weight > 0);
    if (rule.handOver !== true || rule.averaging !== 'mean' || !state.onlyCopies(rule)) return undefined;
    if (only === undefined || other !== undefined) return undefined;
    const { form, payload, squares } = this.#pending[fragment]!.get(only.island)!;
    if (form !== 'parameters') return undefined;
    const meter = this.#meters[fragment]!;
    const delta = state.copy(decodeFloats(payload()));
    const sample = meter.newSample();
    sample.take(delta.subarray(0, statisticsOffset(state.layout)), 0);
    const agreement = meter.measure(meter.summarize(delta), [{ island: only.island, squares, sample }], rule);
    delta.set(state.parameters);
    return { encoded: this.whole(fragment), delta, isCopy: true, ...agreement };
  }

  #keepOnly(fragment: number, later: readonly string[]): void {
    const waiting = this.#pending[fragment]!;
    const kept = later.flatMap((island) => {
      const one = waiting.get(island);
      return one === undefined ? [] : [{ island, one, payload: one.payload().slice() }];
    });
    waiting.clear();
    this.#buffers[fragment]!.clear();
    for (const { island, one, payload } of kept)
      waiting.set(island, { ...one, payload: this.#buffers[fragment]!.put(payload) });
  }

  /** Stores a chunk's sum until the merge; false if its norm exceeds the bound. A wrong size throws HELIO-4004. */
  takeChunk(fragment: number, { chunk, count, codec, payload, mostLength: maxNorm }: ChunkSum): boolean {
    const { elements } = this.fragments[fragment]!;
    const { begin, end } = chunkBounds(elements, count, chunk);
    // The negated comparison also rejects NaN.
    if (!(Math.sqrt(squaresIn(codec, end - begin, payload)) <= maxNorm)) return false;
    this.#reduced[fragment] ??= new Float32Array(elements);
    const place = this.#reduced[fragment].subarray(begin, end);
    place.fill(0);
    addPayload(place, codec, payload, 1);
    return true;
  }

  dropChunks(fragment: number): void {
    this.#reduced[fragment] = undefined;
  }

  /** Merges the butterfly sum and the directly uploaded updates as one pseudo-gradient of the outer optimizer. */
  mergeReduced(
    fragment: number,
    others: readonly { readonly island: string; readonly scale: number }[],
    later: readonly string[] = [],
    rates?: OuterRates,
  ): Merged {
    const { parameters, layout } = this.#states[fragment]!;
    const waiting = this.#pending[fragment]!;
    const sum = this.#reduced[fragment] ?? new Float32Array(layout.elements);
    for (const { island, scale } of others) {
      const { form, codec, payload } = waiting.get(island)!;
      addContribution({ form, payload: payload() }, this.codec(fragment, codec), parameters, sum, scale);
    }
    this.dropChunks(fragment);
    this.#keepOnly(fragment, later);
    return this.#merge(fragment, [contributionOf(sum, 1)], [], rates);
  }

  #merge(
    fragment: number,
    contributions: readonly Contribution[],
    samples: readonly SampledUpdate[] = [],
    rates?: Partial<MergeRule>,
  ): Merged {
    const state = this.#states[fragment]!;
    const rule = mergeRuleOf({ ...this.#settings, ...rates }, state.layout.index);
    const average = averageUpdates(state.layout, contributions, rule, state.velocity);
    const encoded = state.advance(average, rule);
    const delta = average ?? new Float32Array(state.layout.elements);
    const meter = this.#meters[fragment]!;
    return { encoded, delta, ...meter.measure(meter.summarize(delta), samples, { ...this.#settings, ...rates }) };
  }

  /** Tail averaging: replaces the parameters with the running average of the merged models. */
  settle(): void {
    for (const state of this.#states) state.settle();
  }

  /** @see MaskedSum.add */
  contributeMasked(fragment: number, session: string, island: string, payload: MaskedFragment['payload']): void {
    this.#masked[fragment]!.add(session, island, payload);
  }

  /** Unmasks a secure sum and merges its mean as one pseudo-gradient. The individual updates stay hidden. */
  mergeSum(fragment: number, sum: MaskedSumInput): Merged {
    const { mean, ...statistics } = this.#masked[fragment]!.open(sum, this.#settings);
    return { ...this.#merge(fragment, [contributionOf(mean, 1)]), ...statistics };
  }

  /** Replays the outer step of an earlier merge from its averaged pseudo-gradient. */
  follow(fragment: number, delta: Float32Array, rates?: OuterRates): void {
    this.#meters[fragment]!.follow(delta);
    const state = this.#states[fragment]!;
    state.advance(delta, mergeRuleOf({ ...this.#settings, ...rates }, state.layout.index));
  }

  /** Replays a merge that copied these parameters, which are overwritten. */
  followCopy(fragment: number, parameters: Float32Array): void {
    this.#meters[fragment]!.follow(this.#states[fragment]!.copy(parameters));
  }

  /** Drops the pending updates and all state but the parameters. @param steps outer steps, by fragment */
  reset(steps: readonly number[]): void {
    for (const [fragment, state] of this.#states.entries()) {
      this.#keepOnly(fragment, []);
      this.dropChunks(fragment);
      this.#meters[fragment]!.reset();
      state.reset(steps[fragment] ?? 0);
    }
  }

  version(fragment: number): number {
    return this.#states[fragment]!.steps;
  }

  /** The full current fragment, for joining islands. */
  whole(fragment: number): EncodedFragment {
    return packWhole(this.#states[fragment]!.parameters);
  }

  /** The live array, not a copy, of one part of a fragment's state; empty if that part is unused. */
  part(part: StatePart, fragment: number): Floats {
    return this.#states[fragment]![part];
  }

  /** Like {@link part}, but a part on disk is copied into memory. The parameters are never on disk. */
  array(part: StatePart, fragment: number): Float32Array {
    return loadFloats(this.part(part, fragment));
  }

  state(): AggregationState {
    const collect = (part: StatePart): ReadonlyMap<string, Float32Array> =>
      new Map(
        this.#states.flatMap((state) =>
          state[part].length === 0 ? [] : [...unpack(state.layout, loadFloats(state[part]))],
        ),
      );
    return {
      parameters: collect('parameters'),
      velocity: collect('velocity'),
      second: collect('second'),
      residual: collect('residual'),
      tail: collect('tail'),
      memories: this.#states.map(({ memory }) => memory),
      steps: this.#states.map(({ steps }) => steps),
    };
  }
}
