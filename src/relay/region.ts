import { setImmediate as nextTurn } from 'node:timers/promises';
import { Aggregation } from '../coordinator/aggregation.ts';
import { SpillBuffer } from '../coordinator/server/spill-buffer.ts';
import { type Codec, codecFor } from '../outer/codecs/index.ts';
import { addContribution, openContribution, openFragment, packUpdate, packWhole } from '../outer/encoded-fragment.ts';
import type { Fragment } from '../outer/fragments.ts';
import { scalesOf } from '../outer/merge.ts';
import type { OuterSettings } from '../outer/settings.ts';
import { mergedStatistics, statisticsOffset } from '../outer/statistics.ts';
import { upCodecsOf } from '../outer/up-codecs.ts';
import type { Content, EncodedFragment } from '../protocol/frame.ts';
import type { SumRequest } from '../protocol/relay.ts';

type Contribution = Content & { readonly kind: 'contribution' };
type Newest = Content & { readonly kind: 'global' | 'merged' };

/** Of all contributions that wait in memory; more wait on the disk. */
const MEMORY_BYTES = 2 ** 30;

interface Waiting {
  readonly hash: string;
  readonly form: EncodedFragment['form'];
  readonly codec: Codec;
  readonly payload: () => EncodedFragment['payload'];
  readonly length: number;
  /** Whether it is in a sum that was handed in. */
  isSummed: boolean;
}

/** What a codec has left over of the sums so far: with the last one, and without it, as that may not have been merged. */
interface Leftover {
  readonly residual: Float32Array;
  readonly memory: Float32Array;
}

interface FragmentState {
  readonly layout: Fragment;
  /** The run's own first, then those for thin links. */
  readonly codecs: readonly [Codec, ...Codec[]];
  readonly buffer: SpillBuffer;
  readonly waiting: Map<string, Waiting>;
  version: number;
  parameters: Float32Array;
  settled: Leftover;
  /** Of the sum that was handed in for the next version. */
  pending: Leftover | undefined;
}

/** The tensors of a region: the model as the coordinator has it, and what its islands have handed in. */
export class Region {
  readonly #outer: Pick<OuterSettings, 'normBound' | 'errorFeedback'>;
  readonly #fragments: readonly FragmentState[];
  /** Bytes that a contribution to each fragment may have. */
  readonly mostBytes: readonly number[];

  constructor(fragments: readonly Fragment[], outer: OuterSettings) {
    this.#outer = outer;
    this.mostBytes = fragments.map((layout) => Aggregation.mostBytes(layout, outer));
    const thrifty = upCodecsOf(outer, fragments).slice(1);
    this.#fragments = fragments.map((layout) => {
      const codec = codecFor(outer.upCodec, layout);
      return {
        layout,
        codecs: [codec, ...thrifty.map((each) => codecFor(each.codec, layout))],
        buffer: new SpillBuffer(MEMORY_BYTES / fragments.length),
        waiting: new Map(),
        version: -1,
        parameters: new Float32Array(0),
        settled: { residual: new Float32Array(layout.elements), memory: new Float32Array(codec.memoryElements) },
        pending: undefined,
      };
    });
  }

  /** The version of a fragment that is here; −1 before any is. */
  version(fragment: number): number {
    return this.#fragments[fragment]?.version ?? -1;
  }

  /** A fragment as it is now, for an island that comes. */
  whole(fragment: number): EncodedFragment {
    return packWhole(this.#fragments[fragment]!.parameters);
  }

  /**
   * The coordinator has another version, whole or as the difference to the one before.
   *
   * @returns false where that one is not here
   * @throws HelioError HELIO-4004 when it cannot be read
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
      forgetSummed(state);
    }
    state.pending = undefined;
    state.version = content.version;
    return true;
  }

  /** Keeps what an island hands in until its sum is asked for. @returns its length @throws HelioError HELIO-4004 when it cannot be read, HELIO-4008 when it is not finite */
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

  /** The weighted mean of what these islands handed in, within the run's bound on lengths; undefined where some of it is not here. */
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
      // Heartbeats go on.
      await nextTurn();
    }
    // Statistics travel as values; the codec reads them from `parameters`, which is zero elsewhere.
    const values = new Float32Array(layout.elements);
    values.set(mergedStatistics(layout, parameters, mean), statisticsOffset(layout));
    const update = { parameters: values, base: mean, sign: -1, ...settled } as const;
    const { encoded, residual, memory } = packUpdate(codecOf(state, codec), update, this.#outer.errorFeedback);
    state.pending = { residual, memory };
    return encoded;
  }

  /** Ends what is kept, on the disk too. */
  close(): void {
    for (const { buffer, waiting } of this.#fragments) {
      waiting.clear();
      buffer.clear();
    }
  }
}

/** The run's own where it has none of that name: what was packed in another cannot be read then. */
const codecOf = ({ codecs }: FragmentState, wanted: string | undefined): Codec =>
  codecs.find(({ name }) => name === wanted) ?? codecs[0];

/** What is merged is forgotten. Who was quick has handed in for the next merge already. */
function forgetSummed({ waiting, buffer }: FragmentState): void {
  const left = [...waiting].flatMap(([island, known]) =>
    known.isSummed ? [] : [{ island, known, payload: known.payload().slice() }],
  );
  waiting.clear();
  buffer.clear();
  for (const { island, known, payload } of left) waiting.set(island, { ...known, payload: buffer.put(payload) });
}
