import { Aggregation } from '../../src/coordinator/aggregation/aggregation.ts';
import type { AggregationState } from '../../src/coordinator/aggregation/state-pieces.ts';
import type { RunSettings, RunState } from '../../src/coordinator/core/state.ts';
import type { Recovery } from '../../src/coordinator/recovery.ts';
import { codecFor } from '../../src/exchange/outer/codecs/index.ts';
import { packUpdate } from '../../src/exchange/outer/encoded-fragment.ts';
import {
  cutIntoFragments,
  type Fragment,
  pack,
  type TensorLayout,
} from '../../src/exchange/outer/fragments/fragments.ts';
import type { OuterSettings } from '../../src/exchange/outer/settings.ts';
import type { OuterRates } from '../../src/exchange/outer/strategies.ts';
import type { CodecName } from '../../src/exchange/protocol/codec-names.ts';
import type { EncodedFragment } from '../../src/exchange/protocol/frame.ts';
import { FragmentExchange } from '../../src/island/core/fragment-exchange.ts';
import type { IslandEffect, Keep } from '../../src/island/core/state.ts';
import type { Random } from '../../src/util/random.ts';

/**
 * The tensors of a seeded world: small arrays that go through the real codecs, exchange and aggregation. Payloads are
 * passed as the island runtime and the effect executor pass them, so any bit difference between an island and the
 * coordinator is detected at once.
 */

/** Small, but with a matrix worth factoring, a partial block, and whole layers to split. */
const TENSORS: readonly TensorLayout[] = [
  { name: 'embedding', elements: 300, rows: 30, role: 'embedding' },
  ...[0, 1, 2, 3].flatMap((layer): TensorLayout[] => [
    { name: `h.${layer}.matrix`, elements: 320, rows: 20, layer, role: 'other' },
    { name: `h.${layer}.bias`, elements: 7, layer, role: 'other' },
  ]),
];

export const fragmentsFor = ({ fragments, fragmentation }: OuterSettings): readonly Fragment[] =>
  cutIntoFragments(TENSORS, fragments, fragmentation);

type Contribute = (IslandEffect & { readonly kind: 'contribute' })['content'];

const sameBits = (a: Float32Array, b: Float32Array): boolean =>
  Buffer.compare(
    new Uint8Array(a.buffer, a.byteOffset, a.byteLength),
    new Uint8Array(b.buffer, b.byteOffset, b.byteLength),
  ) === 0;

const copies = (arrays: readonly Float32Array[]): Float32Array[] => arrays.map((array) => array.slice());

/** Tokens of a part of the held-out text. */
export const PART_TOKENS = 100;

/** The loss of a validation part, in nats per token. Each part has its own optimum, close to the global one. */
function lossOf(global: readonly Float32Array[], part: number): number {
  let sum = 0;
  let elements = 0;
  for (const [fragment, array] of global.entries()) {
    for (const [i, x] of array.entries()) sum += (x - targetOf(fragment, i) - 0.01 * part) ** 2;
    elements += array.length;
  }
  return 3 + sum / elements;
}

const targetOf = (fragment: number, i: number): number => Math.sin(1 + 3 * fragment + i);

/** The tensors in one island's memory. */
export class IslandNumbers {
  readonly #all: Numbers;
  /** The session's copy. */
  readonly newest: Float32Array[] = [];
  /** Received merge results, by fragment and version. */
  readonly encoded = new Map<string, EncodedFragment>();
  readonly #handedIn: Float32Array[] = [];
  readonly #received: Float32Array[] = [];
  #exchange: FragmentExchange | undefined;
  /** The trainer's copy. */
  own: Float32Array[] = [];
  global: Float32Array[] = [];

  constructor(all: Numbers) {
    this.#all = all;
  }

  prepare(): void {
    const { fragments, outer } = this.#all;
    const begin = fragments.map((_, i) => this.newest[i]!);
    this.#exchange = new FragmentExchange(fragments, outer, begin);
    this.own = copies(begin);
    this.global = copies(begin);
    this.#received.push(...begin);
  }

  step(random: Random): void {
    for (const [fragment, own] of this.own.entries())
      for (let i = 0; i < own.length; i++)
        own[i] = own[i]! + 0.05 * (targetOf(fragment, i) - own[i]!) + 0.02 * random.normal();
  }

  /** Stores a full fragment. */
  came(fragment: number, whole: Float32Array): void {
    this.newest[fragment] = whole.slice();
  }

  /** Uses a full fragment for evaluation only. */
  show(fragment: number, version: number, round: number): void {
    this.#exchange!.show(fragment, version, this.newest[fragment]!, round);
    this.#all.requireBits(fragment, version, this.newest[fragment]!);
  }

  reset(fragment: number, version: number, round: number): void {
    this.#exchange!.reset(fragment, this.newest[fragment]!, round);
    this.#all.requireBits(fragment, version, this.newest[fragment]!);
  }

  /** Decodes a merge result, which {@link opened} then applies. */
  open(fragment: number, version: number, round: number): Float32Array {
    const opened = this.#exchange!.receive(fragment, version, this.encoded.get(`${fragment}:${version}`)!, round);
    this.#all.requireBits(fragment, version, opened);
    return opened;
  }

  opened(fragment: number, parameters: Float32Array): void {
    this.newest[fragment] = parameters;
  }

  take(fragment: number, keep: Keep): void {
    const [own, global] = [this.own[fragment]!, this.newest[fragment]!];
    this.global[fragment] = global.slice();
    if (keep.kind === 'share') {
      const { share } = keep;
      for (let i = 0; i < own.length; i++) own[i] = share === 1 ? own[i]! : share * own[i]! + (1 - share) * global[i]!;
      if (share === 0 && !sameBits(own, global)) throw new Error(`fragment ${fragment} was taken, and is another`);
      if (share < 1) this.#received[fragment] = global;
      return;
    }
    const from = (keep.from === 'receipt' ? this.#received : this.#handedIn)[fragment]!;
    for (let i = 0; i < own.length; i++) own[i] = global[i]! + (own[i]! - from[i]!);
    this.#received[fragment] = global;
  }

  rebase(fragment: number, version: number): void {
    this.#exchange!.rebase(fragment, version);
  }

  read(fragment: number): void {
    this.#handedIn[fragment] = this.own[fragment]!.slice();
  }

  /** @throws Error if the update is not the difference to the version that it names */
  contribute({ fragment, version, round }: Contribute, wasRead: boolean, thrifty?: CodecName): EncodedFragment {
    const own = (wasRead ? this.#handedIn : this.own)[fragment]!.slice();
    if (!wasRead && this.#all.outer.carryOver) this.#handedIn[fragment] = own.slice();
    const { residuals, memories } = this.#exchange!.save();
    const left = residuals[fragment]!;
    const residual = left.length === 0 ? new Float32Array(own.length) : left.slice();
    const memory = memories[fragment]!.slice();
    const encoded = this.#exchange!.contribute(fragment, own, round, thrifty);
    if (encoded.form === 'parameters') return encoded;
    const base = this.#all.bitsOf(fragment, version);
    const codec = codecFor(thrifty ?? this.#all.outer.upCodec, this.#all.fragments[fragment]!);
    const expected = packUpdate(codec, { parameters: own, base, residual, memory, sign: -1 });
    if (Buffer.compare(encoded.payload, expected.encoded.payload) !== 0)
      throw new Error(`a contribution to fragment ${fragment} is no difference to version ${version}, which it names`);
    return encoded;
  }

  measure(part: number): number {
    return PART_TOKENS * lossOf(this.global, part);
  }
}

/** The coordinator's tensors, and the history of all versions. */
export class Numbers {
  readonly outer: OuterSettings;
  readonly fragments: readonly Fragment[];
  aggregation: Aggregation;
  readonly #start: AggregationState;
  readonly #history = new Map<string, Float32Array>();
  readonly #deltas = new Map<string, Float32Array>();
  readonly #saved = new Map<string, AggregationState>();

  constructor({ outer }: Pick<RunSettings, 'outer'>, random: Random) {
    this.outer = outer;
    this.fragments = fragmentsFor(outer);
    const parameters = new Map(
      TENSORS.map(({ name, elements }) => [name, Float32Array.from({ length: elements }, () => random.normal())]),
    );
    this.aggregation = new Aggregation(this.fragments, outer, { parameters });
    this.#start = structuredClone(this.aggregation.state());
    for (const [i, fragment] of this.fragments.entries()) this.#history.set(`${i}:0`, pack(fragment, parameters));
  }

  bitsOf(fragment: number, version: number): Float32Array {
    return this.#history.get(`${fragment}:${version}`)!;
  }

  requireBits(fragment: number, version: number, bits: Float32Array): void {
    if (sameBits(bits, this.bitsOf(fragment, version))) return;
    throw new Error(`version ${version} of fragment ${fragment} is another at an island than at the coordinator`);
  }

  merge(
    fragment: number,
    version: number,
    weights: readonly { readonly island: string; readonly weight: number }[],
    later?: readonly string[],
    rates?: OuterRates,
  ): EncodedFragment {
    const { encoded, delta } = this.aggregation.merge(fragment, weights, later, rates);
    this.#history.set(`${fragment}:${version}`, this.aggregation.array('parameters', fragment).slice());
    this.#deltas.set(`${fragment}:${version}`, delta.slice());
    return encoded;
  }

  settle(): void {
    this.aggregation.settle();
    for (const fragment of this.fragments.keys()) {
      const bits = this.aggregation.array('parameters', fragment).slice();
      this.#history.set(`${fragment}:${this.aggregation.version(fragment)}`, bits);
    }
  }

  save(checkpoint: string): void {
    this.#saved.set(checkpoint, structuredClone(this.aggregation.state()));
  }

  /** Restarts from a checkpoint and replays the later merges. @throws Error if the bits differ */
  recover(checkpoint: string | undefined, versions: readonly number[], replayed: Recovery['merges']): void {
    const state = structuredClone(checkpoint === undefined ? this.#start : this.#saved.get(checkpoint)!);
    this.aggregation = new Aggregation(this.fragments, this.outer, state);
    const isBehind = (fragment: number): boolean => this.aggregation.version(fragment) < versions[fragment]!;
    const next = (fragment: number) => this.#deltas.get(`${fragment}:${this.aggregation.version(fragment) + 1}`);
    const ratesOf = (index: number) =>
      replayed.find(({ fragment, version }) => fragment === index && version === this.aggregation.version(index) + 1)
        ?.rates;
    const all = [...versions.keys()];
    for (;;) {
      for (const fragment of all)
        while (isBehind(fragment) && next(fragment) !== undefined)
          this.aggregation.follow(fragment, next(fragment)!.slice(), ratesOf(fragment));
      if (!all.some(isBehind)) break;
      // A version without a merge is the tail average.
      this.aggregation.settle();
    }
    for (const [fragment, newest] of versions.entries())
      this.requireBits(fragment, newest, this.aggregation.array('parameters', fragment));
  }

  /** Validation loss of the model that would be saved now. */
  loss(parts: number): number {
    const global = this.fragments.map((_, i) => this.aggregation.array('parameters', i));
    return Array.from({ length: parts }, (_, part) => lossOf(global, part)).reduce((a, b) => a + b, 0) / parts;
  }

  /** Asserts that the reported loss is that of the latest model. */
  checkLoss({ lastLoss, lastLossMerges, merges }: RunState, parts: number): void {
    if (lastLoss === null || lastLossMerges !== merges) return;
    const loss = this.loss(parts);
    if (Math.abs(lastLoss - loss) > 1e-9 * loss) throw new Error(`a loss of ${lastLoss} is said of a model of ${loss}`);
  }
}
