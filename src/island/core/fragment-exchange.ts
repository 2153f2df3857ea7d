import { type Codec, codecFor, malformed } from '../../outer/codecs/index.ts';
import { openFragment, packUpdate, packWhole } from '../../outer/encoded-fragment.ts';
import type { Fragment } from '../../outer/fragments/fragments.ts';
import type { OuterSettings } from '../../outer/settings.ts';
import { type MaskedUpdate, type MaskingOptions, packMasked } from '../../privacy/secure-sum/masked.ts';
import type { CodecName } from '../../protocol/codec-names.ts';
import type { EncodedFragment } from '../../protocol/frame.ts';
import { REGIONAL_CODEC } from '../../protocol/relay.ts';

export type ExchangeSettings = Pick<OuterSettings, 'upCodec' | 'maxStaleness'> &
  Partial<Pick<OuterSettings, 'topology' | 'errorFeedback'>>;

/** Codec state stored in an island's checkpoint, one array per fragment. */
export interface ExchangeState {
  /** Error-feedback residuals of lossy updates, as of the last merge. */
  readonly residuals: readonly Float32Array[];
  readonly memories: readonly Float32Array[];
}

/** The underlying buffers, for transfer to another thread. */
export const buffersOf = ({ residuals, memories }: ExchangeState): readonly ArrayBuffer[] => [
  ...new Set([...residuals, ...memories].map(({ buffer }) => buffer as ArrayBuffer)),
];

interface CodecState {
  readonly residual: Float32Array;
  readonly memory: Float32Array;
}

const EMPTY = new Float32Array(0);

interface Version {
  readonly version: number;
  readonly parameters: Float32Array;
}

interface FragmentState {
  readonly layout: Fragment;
  readonly codec: Codec;
  /** The global parameters that the next update is relative to. */
  readonly base: Float32Array;
  /** Later versions of the global parameters, in order. Any of them may become the next base. */
  readonly later: readonly Version[];
  /** Codec state after the last merged update (`settled`), and after the update in flight (`pending`). */
  readonly settled: CodecState;
  readonly pending: (CodecState & { readonly round: number }) | null;
}

/** Encodes an island's updates and decodes merged fragments. Pure, and independent of training. */
export class FragmentExchange {
  readonly #settings: ExchangeSettings;
  readonly #fragments: FragmentState[];

  /** @param parameters the latest global parameters, one flat array per fragment */
  constructor(fragments: readonly Fragment[], settings: ExchangeSettings, parameters: readonly Float32Array[]) {
    this.#settings = settings;
    this.#fragments = fragments.map((layout, i) => {
      const codec = codecFor(settings.upCodec, layout);
      const codecState = {
        // A lossless codec leaves no residual.
        residual: this.#sendsParameters ? EMPTY : new Float32Array(layout.elements),
        memory: new Float32Array(codec.memoryElements),
      };
      return { layout, codec, base: parameters[i]!, later: [], settled: codecState, pending: null };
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
  contribute(fragment: number, own: Float32Array, round: number, fallback?: CodecName): EncodedFragment {
    const state = this.#fragments[fragment]!;
    const { layout, base, settled } = state;
    const left = settled.residual;
    if (fallback === undefined && this.#sendsParameters) {
      // Send the full parameters including the residual, which then becomes empty.
      this.#fragments[fragment] = { ...state, pending: { round, residual: EMPTY, memory: settled.memory } };
      return packWhole(left.length === 0 ? own : own.map((value, i) => value - left[i]!));
    }
    const codec = fallback === undefined ? state.codec : codecFor(fallback, layout);
    const update = {
      parameters: own,
      base,
      sign: -1,
      residual: left.length === 0 ? new Float32Array(layout.elements) : left,
      memory: settled.memory,
    } as const;
    const { encoded, residual, memory } = packUpdate(codec, update, this.#settings.errorFeedback);
    this.#fragments[fragment] = { ...state, pending: { round, residual, memory } };
    return encoded;
  }

  /** Encodes the delta from the base for regional averaging. At one byte per value, no error feedback is needed. */
  meet(fragment: number, own: Float32Array): EncodedFragment {
    const { layout, base } = this.#fragments[fragment]!;
    const codec = codecFor(REGIONAL_CODEC, layout);
    const residual = new Float32Array(layout.elements);
    const memory = new Float32Array(codec.memoryElements);
    return packUpdate(codec, { parameters: own, base, residual, memory, sign: 1 }).encoded;
  }

  /** Decodes the regional average. @throws HelioError HELIO-4004 if it is malformed */
  met(fragment: number, encoded: EncodedFragment): Float32Array {
    const { layout, base } = this.#fragments[fragment]!;
    return openFragment(encoded, codecFor(encoded.codec, layout), base);
  }

  /** Encodes and masks the update for secure aggregation. Quantization is fine enough to omit error feedback. */
  contributeMasked(fragment: number, own: Float32Array, hiding: MaskingOptions): MaskedUpdate {
    const { base } = this.#fragments[fragment]!;
    // Integer statistics ignore the base, so they stay integers whatever the coordinator sent.
    const isWhole = hiding.rule.secureAggregation.whole === true;
    return packMasked(
      own.map((value, i) => (isWhole ? 0 : base[i]!) - value),
      hiding,
    );
  }

  /** Makes `version` the reference for the next update's delta. No-op unless it is a stored, newer version. */
  rebase(fragment: number, version: number): void {
    const state = this.#fragments[fragment]!;
    const next = state.later.find((each) => each.version === version);
    if (next === undefined) return;
    const later = state.later.filter((each) => each.version > version);
    this.#fragments[fragment] = { ...state, base: next.parameters, later };
  }

  /** Decodes the next version, which includes this island's rounds up to `round`. Throws HELIO-4004 if malformed. */
  receive(fragment: number, version: number, encoded: EncodedFragment, round: number): Float32Array {
    const state = this.#fragments[fragment]!;
    const codec = encoded.codec === state.codec.name ? state.codec : codecFor(encoded.codec, state.layout);
    const parameters = openFragment(encoded, codec, state.later.at(-1)?.parameters ?? state.base);
    const later = [...state.later, { version, parameters }];
    this.#fragments[fragment] = { ...state, later, ...settle(state, round) };
    return parameters;
  }

  /** Stores a fully downloaded fragment as the only version newer than the base that deltas are computed from. */
  show(fragment: number, version: number, parameters: Float32Array, round: number): void {
    const state = this.#fragments[fragment]!;
    requireSize(state, parameters);
    this.#fragments[fragment] = { ...state, later: [{ version, parameters }], ...settle(state, round) };
  }

  /** After a reconnection, makes a fully downloaded fragment the base that deltas are computed from. */
  reset(fragment: number, parameters: Float32Array, round: number): void {
    const state = this.#fragments[fragment]!;
    requireSize(state, parameters);
    this.#fragments[fragment] = { ...state, base: parameters, later: [], ...settle(state, round) };
  }

  save(): ExchangeState {
    return {
      residuals: this.#fragments.map(({ settled }) => settled.residual),
      memories: this.#fragments.map(({ settled }) => settled.memory),
    };
  }

  load({ residuals, memories }: ExchangeState): void {
    for (const [i, state] of this.#fragments.entries()) {
      const codecState = {
        residual: residuals[i] ?? state.settled.residual,
        memory: memories[i] ?? state.settled.memory,
      };
      this.#fragments[i] = { ...state, settled: codecState, pending: null };
    }
  }
}

function requireSize({ layout }: FragmentState, { length }: Float32Array): void {
  if (length !== layout.elements) throw malformed(`it has ${length} values instead of ${layout.elements}`);
}

const settle = ({ settled, pending }: FragmentState, round: number): Pick<FragmentState, 'settled' | 'pending'> =>
  pending !== null && pending.round <= round ? { settled: pending, pending: null } : { settled, pending };
