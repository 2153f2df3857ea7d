import { type Codec, codecFor, malformed } from '../../outer/codecs/index.ts';
import { openFragment, packWhole, streamUpdate } from '../../outer/encoded-fragment.ts';
import type { Fragment } from '../../outer/fragments/fragments.ts';
import type { OuterSettings } from '../../outer/settings.ts';
import { type MaskedUpdate, type MaskingOptions, packMasked } from '../../privacy/secure-sum/masked.ts';
import type { CodecName } from '../../protocol/codec-names.ts';
import type { EncodedFragment } from '../../protocol/frame.ts';
import { REGIONAL_CODEC } from '../../protocol/relay.ts';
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
        residual: this.#sendsParameters ? EMPTY : zerosLike(parameters[i]!),
        memory: new Float32Array(codec.memoryElements),
      };
      return { layout, codec, base: retain(parameters[i]!), later: [], settled: codecState, pending: null };
    });
  }

  /**
   * With f32, the island sends its parameters, which needs no shared base. It sends deltas instead if bases may differ
   * (staleness) or if peers sum the updates (butterfly).
   */
  get #sendsParameters(): boolean {
    const { upCodec, maxStaleness, topology } = this.#settings;
    return upCodec === 'f32' && maxStaleness === 0 && topology !== 'butterfly';
  }

  /**
   * Encodes the update for a fragment. The new residual and codec memory take effect only once the update is merged, so
   * a repeated or lost update starts from the old state. The residual carries over between codecs.
   * @param fallback the codec to use instead of the run's codec on a slow link
   */
  contribute(fragment: number, own: Floats, round: number, fallback?: CodecName): EncodedFragment {
    const state = this.#fragments[fragment]!;
    const { layout, base, settled } = state;
    const left = settled.residual;
    if (fallback === undefined && this.#sendsParameters) {
      // Upload the full parameters plus the error-feedback residual, which is then empty.
      this.#update(fragment, { pending: { round, residual: EMPTY, memory: settled.memory } });
      return packWhole(left.length === 0 ? own : difference(own, left));
    }
    const codec = fallback === undefined ? state.codec : codecFor(fallback, layout);
    const residual = zerosLike(base);
    try {
      const { encoded, memory } = streamUpdate(
        codec,
        { parameters: own, base, sign: -1, residual: left.length === 0 ? residual : left, memory: settled.memory },
        this.#settings.errorFeedback === false ? {} : { residual },
      );
      this.#update(fragment, { pending: { round, residual, memory } });
      return encoded;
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
    const parameters = openFragment(encoded, codec, state.later.at(-1)?.parameters ?? state.base);
    const later = [...state.later, { version, parameters }];
    this.#update(fragment, { later, ...settle(state, round) });
    return parameters;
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
        residual: residuals[i] ?? state.settled.residual,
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
