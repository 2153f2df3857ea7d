import { setImmediate as nextTurn } from 'node:timers/promises';
import { Aggregation } from '../../coordinator/aggregation/aggregation.ts';
import { SpillBuffer } from '../../coordinator/aggregation/spill-buffer.ts';
import { type Codec, codecFor } from '../outer/codecs/index.ts';
import { addContribution, openContribution, openFragment, packUpdate, packWhole } from '../outer/encoded-fragment.ts';
import type { Fragment } from '../outer/fragments/fragments.ts';
import { mergedStatistics, statisticsOffset } from '../outer/fragments/statistics.ts';
import { scalesOf } from '../outer/merge.ts';
import type { OuterSettings } from '../outer/settings.ts';
import { upCodecsOf } from '../outer/up-codecs.ts';
import type { Content, EncodedFragment } from '../protocol/frame.ts';
import type { SumRequest } from '../protocol/relay.ts';

type Contribution = Content & { readonly kind: 'contribution' };
type Newest = Content & { readonly kind: 'global' | 'merged' };

/** Memory budget for buffered updates. Further updates spill to disk. */
const MEMORY_BYTES = 2 ** 30;

interface BufferedUpdate {
  readonly hash: string;
  readonly form: EncodedFragment['form'];
  readonly codec: Codec;
  readonly payload: () => EncodedFragment['payload'];
  readonly length: number;
  /** Whether this island's update is part of a partial sum that the relay has uploaded. */
  isSummed: boolean;
}

/** Error-feedback state of the codec that encodes the region's sums. */
interface CodecState {
  readonly residual: Float32Array;
  readonly memory: Float32Array;
}

interface FragmentState {
  readonly layout: Fragment;
  /** The run's codec, followed by the fallback codecs for slow links. */
  readonly codecs: readonly [Codec, ...Codec[]];
  readonly buffer: SpillBuffer;
  readonly waiting: Map<string, BufferedUpdate>;
  version: number;
  parameters: Float32Array;
  settled: CodecState;
  /** Error-feedback state after the last uploaded sum. It replaces `settled` once that sum is merged. */
  pending: CodecState | undefined;
}

/** A relay's tensors: a copy of the global model, and the buffered updates of its islands. */
export class Region {
  readonly #outer: Pick<OuterSettings, 'normBound' | 'errorFeedback'>;
  readonly #fragments: readonly FragmentState[];
  /** Size limit for an update, per fragment. */
  readonly mostBytes: readonly number[];

  constructor(fragments: readonly Fragment[], outer: OuterSettings) {
    this.#outer = outer;
    this.mostBytes = fragments.map((layout) => Aggregation.mostBytes(layout, outer));
    const fallbacks = upCodecsOf(outer, fragments).slice(1);
    this.#fragments = fragments.map((layout) => {
      const codec = codecFor(outer.upCodec, layout);
      return {
        layout,
        codecs: [codec, ...fallbacks.map((each) => codecFor(each.codec, layout))],
        buffer: new SpillBuffer(MEMORY_BYTES / fragments.length),
        waiting: new Map(),
        version: -1,
        parameters: new Float32Array(0),
        settled: { residual: new Float32Array(layout.elements), memory: new Float32Array(codec.memoryElements) },
        pending: undefined,
      };
    });
  }

  /** The relay's version of a fragment; −1 before the first arrives. */
  version(fragment: number): number {
    return this.#fragments[fragment]?.version ?? -1;
  }

  /** The current full fragment, for a joining island. */
  whole(fragment: number): EncodedFragment {
    return packWhole(this.#fragments[fragment]!.parameters);
  }

  /**
   * Applies a new version from the coordinator, in full or as a delta.
   * @returns false if the delta's base version is missing
   * @throws HelioError HELIO-4004 if it is malformed
   */
  renew(content: Newest, payload: EncodedFragment['payload']): boolean {
    const state = this.#fragments[content.fragment]!;
    const encoded: EncodedFragment =
      content.kind === 'global'
        ? { form: 'parameters', codec: 'f32', payload }
        : { form: content.form, codec: content.codec, payload };
    if (encoded.form === 'update' && state.version !== content.version - 1) return false;
    state.parameters = openFragment(encoded, codecFor(encoded.codec, state.layout), state.parameters);
    if (content.kind === 'merged') {
      state.settled = state.pending ?? state.settled;
      dropSummed(state);
    }
    state.pending = undefined;
    state.version = content.version;
    return true;
  }

  /**
   * Buffers an island's update until the coordinator requests a sum.
   * @returns the update's norm
   * @throws HelioError HELIO-4004 if it is malformed, HELIO-4008 if it is not finite
   */
  keep(
    island: string,
    { fragment, form, codec }: Contribution,
    payload: EncodedFragment['payload'],
    hash: string,
  ): number {
    const state = this.#fragments[fragment]!;
    const encoded = { form: form as EncodedFragment['form'], codec, payload };
    const packedIn = codecOf(state, codec);
    const length = Math.sqrt(openContribution(encoded, packedIn, state.parameters).squares);
    state.waiting.set(island, {
      hash,
      form: encoded.form,
      codec: packedIn,
      payload: state.buffer.put(payload),
      length,
      isSummed: false,
    });
    return length;
  }

  /** The weighted mean of the members' updates, under the run's norm bound; undefined if an update is missing. */
  async sum({ fragment, codec, members }: SumRequest): Promise<EncodedFragment | undefined> {
    const state = this.#fragments[fragment]!;
    const { layout, parameters, settled, waiting } = state;
    const asked = members.flatMap(({ island, hash, weight }) => {
      const known = waiting.get(island);
      return known?.hash === hash ? [{ known, weight }] : [];
    });
    if (asked.length < members.length) return undefined;
    for (const { known } of asked) known.isSummed = true;
    const scales = scalesOf(
      asked.map(({ known, weight }) => ({ weight, length: known.length })),
      this.#outer.normBound,
    );
    const mean = new Float32Array(layout.elements);
    for (const [i, { known }] of asked.entries()) {
      addContribution({ form: known.form, payload: known.payload() }, known.codec, parameters, mean, scales[i]!);
      // Yield, so that heartbeats continue.
      await nextTurn();
    }
    // Running statistics are sent as values, not deltas. The codec reads them from `parameters`, otherwise all zero.
    const values = new Float32Array(layout.elements);
    values.set(mergedStatistics(layout, parameters, mean), statisticsOffset(layout));
    const update = { parameters: values, base: mean, sign: -1, ...settled } as const;
    const { encoded, residual, memory } = packUpdate(codecOf(state, codec), update, this.#outer.errorFeedback);
    state.pending = { residual, memory };
    return encoded;
  }

  /** Frees all buffered updates, including those on disk. */
  close(): void {
    for (const { buffer, waiting } of this.#fragments) {
      waiting.clear();
      buffer.clear();
    }
  }
}

/** Falls back to the run's codec for an unknown name, so that decoding such an update fails. */
const codecOf = ({ codecs }: FragmentState, wanted: string | undefined): Codec =>
  codecs.find(({ name }) => name === wanted) ?? codecs[0];

/** Drops the merged updates. Updates that fast islands already sent for the next merge are retained. */
function dropSummed({ waiting, buffer }: FragmentState): void {
  const left = [...waiting].flatMap(([island, known]) =>
    known.isSummed ? [] : [{ island, known, payload: known.payload().slice() }],
  );
  waiting.clear();
  buffer.clear();
  for (const { island, known, payload } of left) waiting.set(island, { ...known, payload: buffer.put(payload) });
}
