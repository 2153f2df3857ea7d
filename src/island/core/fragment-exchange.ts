import { type Codec, codecFor, malformed } from '../../exchange/outer/codecs/index.ts';
import { numberCodec } from '../../exchange/outer/codecs/numbers.ts';
import { openFragment, packWhole, streamUpdate } from '../../exchange/outer/encoded-fragment.ts';
import type { Fragment } from '../../exchange/outer/fragments/fragments.ts';
import type { OuterSettings } from '../../exchange/outer/settings.ts';
import { slicesOf } from '../../exchange/outer/slices.ts';
import { type MaskedUpdate, type MaskingOptions, packMasked } from '../../exchange/privacy/secure-sum/masked.ts';
import type { CodecName, NumberCodecName } from '../../exchange/protocol/codec-names.ts';
import type { EncodedFragment } from '../../exchange/protocol/frame.ts';
import { REGIONAL_CODEC } from '../../exchange/protocol/relay.ts';
import { rangeOf } from '../../util/float-range.ts';
import {
  eachPieceOf,
  type Floats,
  loadFloats,
  readInto,
  release,
  retain,
  transferable,
  zerosLike,
} from '../../util/floats.ts';

export type ExchangeSettings = Pick<OuterSettings, 'upCodec' | 'maxStaleness'> &
  Partial<Pick<OuterSettings, 'topology' | 'errorFeedback'>>;

/** Codec state stored in an island's checkpoint, one array per fragment. */
export interface ExchangeState<F extends Floats = Floats> {
  /** Error-feedback residuals of lossy updates, as of the last merge. */
  readonly residuals: readonly F[];
  readonly memories: readonly Float32Array[];
}

/**
 * With f32, the island sends its parameters, which needs no shared base. It sends deltas instead if bases may differ
 * (staleness) or if peers sum the updates (butterfly).
 */
export function formatOf(
  { upCodec, maxStaleness, topology }: ExchangeSettings,
  fallback?: CodecName,
): Pick<EncodedFragment, 'form' | 'codec'> {
  const isWhole = fallback === undefined && upCodec === 'f32' && maxStaleness === 0 && topology !== 'butterfly';
  return { form: isWhole ? 'parameters' : 'update', codec: fallback ?? upCodec };
}

/** The underlying buffers, for transfer to another thread. */
export const buffersOf = ({ residuals, memories }: ExchangeState): readonly ArrayBuffer[] => [
  ...new Set([...residuals, ...memories].flatMap(transferable)),
];

interface CodecState<F> {
  readonly residual: F | Float32Array;
  readonly memory: Float32Array;
}

const EMPTY = new Float32Array(0);

interface Version<F> {
  readonly version: number;
  readonly parameters: F;
}

interface FragmentState<F extends Floats = Floats> {
  readonly layout: Fragment;
  readonly codec: Codec;
  /** The global parameters that the next update is relative to. */
  readonly base: F;
  /** Later versions of the global parameters, in order. Any of them may become the next base. */
  readonly later: readonly Version<F>[];
  /** Codec state after the last merged update (`settled`), and after the update in flight (`pending`). */
  readonly settled: CodecState<F>;
  readonly pending: (CodecState<F> & { readonly round: number }) | null;
}

/**
 * Encodes an island's updates and decodes merged fragments. Independent of training. A fragment's state is on disk if
 * its global parameters are; the caller releases the arrays that it passes in or is returned (`util/floats.ts`).
 */
export class FragmentExchange<F extends Floats = Float32Array> {
  readonly #settings: ExchangeSettings;
  readonly #fragments: FragmentState<F>[];

  /** @param parameters the latest global parameters, one flat array per fragment */
  constructor(fragments: readonly Fragment[], settings: ExchangeSettings, parameters: readonly F[]) {
    this.#settings = settings;
    this.#fragments = fragments.map((layout, i) => {
      const codec = codecFor(settings.upCodec, layout);
      const codecState = {
        // A lossless codec leaves no residual.
        residual: formatOf(settings).form === 'parameters' ? EMPTY : zerosLike(parameters[i]!),
        memory: new Float32Array(codec.memoryElements),
      };
      return { layout, codec, base: retain(parameters[i]!), later: [], settled: codecState, pending: null };
    });
  }

  /**
   * Encodes the update for a fragment. The new residual and codec memory take effect only once the update is merged, so
   * a repeated or lost update starts from the old state. The residual carries over between codecs.
   * @param fallback the codec to use instead of the run's codec on a slow link
   */
  contribute(fragment: number, own: Floats, round: number, fallback?: CodecName): EncodedFragment {
    const [payload] = [...this.contributeSlices(fragment, own, round, fallback, undefined)];
    return { ...formatOf(this.#settings, fallback), payload: payload! };
  }

  /**
   * Like {@link contribute}, one slice at a time. No other method may be called until the generator is done.
   * @param sliceElements undefined for one slice; otherwise the codec must be a number codec
   */
  *contributeSlices(
    fragment: number,
    own: Floats,
    round: number,
    fallback: CodecName | undefined,
    sliceElements: number | undefined,
  ): Generator<EncodedFragment['payload'], undefined> {
    const state = this.#fragments[fragment]!;
    const { layout, base, settled } = state;
    const { form, codec: name } = formatOf(this.#settings, fallback);
    const slices = slicesOf(layout.elements, sliceElements);
    const hasFeedback = this.#settings.errorFeedback !== false;
    // Parameters are uploaded with the error-feedback residual, which is then empty. Without feedback, it stays zero.
    const staysZero = !hasFeedback && settled.residual.length > 0;
    const residual = form === 'parameters' ? EMPTY : staysZero ? retain(settled.residual) : zerosLike(base);
    const left = settled.residual.length === 0 ? residual : settled.residual;
    let { memory } = settled;
    try {
      for (const { begin, end } of slices) {
        const cut = (floats: Floats): Floats => rangeOf(floats, begin, end);
        if (form === 'parameters') {
          yield packWhole(left.length === 0 ? cut(own) : difference(cut(own), cut(left))).payload;
          continue;
        }
        const whole = fallback === undefined ? state.codec : codecFor(fallback, layout);
        const sent = streamUpdate(
          slices.length === 1 ? whole : numberCodec(name as NumberCodecName, end - begin),
          { parameters: cut(own), base: cut(base), sign: -1, residual: cut(left), memory },
          hasFeedback ? { residual: cut(residual) } : {},
        );
        ({ memory } = sent);
        yield sent.encoded.payload;
      }
      this.#update(fragment, { pending: { round, residual, memory } });
    } finally {
      release(residual);
    }
  }

  /** The base and the codec's states of the update in flight. The arrays are valid until the next change. */
  encodingOf(fragment: number): { base: F; before: CodecState<F>; after: CodecState<F> } {
    const { base, settled, pending } = this.#fragments[fragment]!;
    return { base, before: settled, after: pending! };
  }

  /** Encodes the delta from the base for regional averaging. At one byte per value, no error feedback is needed. */
  meet(fragment: number, own: Float32Array): EncodedFragment {
    const { layout, base } = this.#fragments[fragment]!;
    const codec = codecFor(REGIONAL_CODEC, layout);
    const residual = new Float32Array(layout.elements);
    const memory = new Float32Array(codec.memoryElements);
    return streamUpdate(codec, { parameters: own, base, residual, memory, sign: 1 }, {}).encoded;
  }

  /** Decodes the regional average. @throws HelioError HELIO-4004 if it is malformed */
  met(fragment: number, encoded: EncodedFragment): Float32Array {
    const { layout, base } = this.#fragments[fragment]!;
    return openFragment(encoded, codecFor(encoded.codec, layout), loadFloats(base));
  }

  /** Encodes and masks the update for secure aggregation. Quantization is fine enough to omit error feedback. */
  contributeMasked(fragment: number, own: Floats, hiding: MaskingOptions): MaskedUpdate {
    const { base } = this.#fragments[fragment]!;
    // A federated query's integer counts are sent as they are, not as a difference from the global values.
    const isWhole = hiding.rule.secureAggregation.whole === true;
    return packMasked(difference(isWhole ? new Float32Array(own.length) : base, own), hiding);
  }

  /** Makes `version` the reference for the next update's delta. No-op unless it is a stored, newer version. */
  rebase(fragment: number, version: number): void {
    const state = this.#fragments[fragment]!;
    const next = state.later.find((each) => each.version === version);
    if (next === undefined) return;
    const later = state.later.filter((each) => each.version > version);
    this.#update(fragment, { base: next.parameters, later });
  }

  /** Decodes the next version, which includes this island's rounds up to `round`. Throws HELIO-4004 if malformed. */
  receive(fragment: number, version: number, encoded: EncodedFragment, round: number): F {
    const state = this.#fragments[fragment]!;
    const codec = encoded.codec === state.codec.name ? state.codec : codecFor(encoded.codec, state.layout);
    return this.receiveDecoded(fragment, version, openFragment(encoded, codec, this.newest(fragment)), round);
  }

  /** Like {@link receive}, for a version that the caller has decoded on top of {@link newest}. */
  receiveDecoded(fragment: number, version: number, parameters: F, round: number): F {
    const state = this.#fragments[fragment]!;
    this.#update(fragment, { later: [...state.later, { version, parameters }], ...settle(state, round) });
    return parameters;
  }

  /** The version to which the next merge is a difference. */
  newest(fragment: number): F {
    const { later, base } = this.#fragments[fragment]!;
    return later.at(-1)?.parameters ?? base;
  }

  /** Stores a fully downloaded fragment as the only version newer than the base that deltas are computed from. */
  show(fragment: number, version: number, parameters: F, round: number): void {
    const state = this.#fragments[fragment]!;
    requireSize(state, parameters);
    this.#update(fragment, { later: [{ version, parameters }], ...settle(state, round) });
  }

  /** After a reconnection, makes a fully downloaded fragment the base that deltas are computed from. */
  reset(fragment: number, parameters: F, round: number): void {
    const state = this.#fragments[fragment]!;
    requireSize(state, parameters);
    this.#update(fragment, { base: parameters, later: [], ...settle(state, round) });
  }

  save(): ExchangeState<F | Float32Array> {
    return {
      residuals: this.#fragments.map(({ settled }) => retain(settled.residual)),
      memories: this.#fragments.map(({ settled }) => settled.memory),
    };
  }

  load({ residuals, memories }: ExchangeState<F | Float32Array>): void {
    for (const [i, state] of this.#fragments.entries()) {
      const codecState = {
        residual: (this.#settings.errorFeedback === false ? undefined : residuals[i]) ?? state.settled.residual,
        memory: memories[i] ?? state.settled.memory,
      };
      this.#update(i, { settled: codecState, pending: null });
    }
  }

  /** Changes a fragment's state, which holds each array that it refers to. */
  #update(fragment: number, change: Partial<FragmentState<F>>): void {
    const before = this.#fragments[fragment]!;
    const after = { ...before, ...change };
    for (const floats of arraysOf(after)) retain(floats);
    for (const floats of arraysOf(before)) release(floats);
    this.#fragments[fragment] = after;
  }
}

const arraysOf = ({ base, later, settled, pending }: FragmentState): readonly Floats[] => [
  base,
  ...later.map(({ parameters }) => parameters),
  settled.residual,
  pending?.residual ?? EMPTY,
];

/** minuend − subtrahend, in memory. */
function difference(minuend: Floats, subtrahend: Floats): Float32Array {
  const result = new Float32Array(minuend.length);
  readInto(minuend, result, 0);
  eachPieceOf(subtrahend, (piece, offset) => {
    for (let i = 0; i < piece.length; i++) result[offset + i] = result[offset + i]! - piece[i]!;
  });
  return result;
}

function requireSize({ layout }: FragmentState, { length }: Floats): void {
  if (length !== layout.elements) throw malformed(`it has ${length} values instead of ${layout.elements}`);
}

const settle = <F extends Floats>(
  { settled, pending }: FragmentState<F>,
  round: number,
): Pick<FragmentState<F>, 'settled' | 'pending'> =>
  pending !== null && pending.round <= round ? { settled: pending, pending: null } : { settled, pending };
