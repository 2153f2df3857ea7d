import { type Packed, type Payload, shared } from '../../exchange/protocol/frame.ts';
import { contentHash } from '../../exchange/protocol/hash.ts';
import { floatBytes, isStored, type StoredFloats } from '../../util/floats.ts';
import type { WorkerAggregation } from '../aggregation/worker-aggregation.ts';
import type { RunState } from '../core/state.ts';

/**
 * The full current fragments for joining islands, copied and hashed once per version. A large one is on disk, and is
 * deleted when its version is over and its last transfer has ended.
 */
export class WholeFragments {
  readonly #aggregation: Pick<WorkerAggregation, 'snapshot'>;
  readonly #current = new Map<number, Packed>();
  readonly #files = new WeakMap<Payload, StoredFloats>();

  constructor(aggregation: Pick<WorkerAggregation, 'snapshot'>) {
    this.#aggregation = aggregation;
  }

  /** A fragment's full current parameters. Call it from the effect queue, so that no merge runs meanwhile. */
  async get(fragment: number, state: RunState): Promise<Packed> {
    const known = this.#current.get(fragment);
    if (known !== undefined) return known;
    const { version, runStep } = state.fragments[fragment]!;
    const floats = await this.#aggregation.snapshot(fragment);
    const payload = floatBytes(floats);
    if (isStored(floats)) this.#files.set(payload, floats);
    const content = { kind: 'global', fragment, version, runStep } as const;
    const packed = { content, payload, hash: await contentHash(payload) };
    // Do not pre-encode frames for a fragment on disk: that would load it into memory.
    const whole = isStored(floats) ? packed : shared(packed);
    this.#current.set(fragment, whole);
    return whole;
  }

  find(hash: string): Packed | undefined {
    return [...this.#current.values()].find((whole) => whole.hash === hash);
  }

  /** Keeps a payload readable until `sending` settles, if it is a stored fragment. */
  async during({ payload }: Packed, sending: Promise<void>): Promise<void> {
    const file = this.#files.get(payload);
    file?.retain();
    await sending.finally(() => file?.release());
  }

  /** Forgets a fragment that has changed. */
  drop(fragment: number): void {
    const whole = this.#current.get(fragment);
    this.#current.delete(fragment);
    if (whole !== undefined) this.#files.get(whole.payload)?.release();
  }

  dropAll(): void {
    for (const fragment of this.#current.keys()) this.drop(fragment);
  }
}
