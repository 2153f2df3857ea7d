import pLimit from 'p-limit';
import { malformed } from '../../../exchange/outer/codecs/index.ts';
import { cutNumbers, encodedBytes, pasteNumbers } from '../../../exchange/outer/codecs/numbers.ts';
import { codecParts, type NumberCodecName } from '../../../exchange/protocol/codec-names.ts';
import type { EncodedFragment } from '../../../exchange/protocol/frame.ts';
import { digest, hex } from '../../../exchange/protocol/hash.ts';
import { floatBytes, release } from '../../../util/floats.ts';
import type { FragmentClock } from '../../core/fragment-clock.ts';
import type { HeldSlice } from '../../core/platform.ts';
import type { SessionContext } from '../../core/session/context.ts';
import {
  type Contribute,
  type Download,
  type Effect,
  type EncodedSlices,
  type ModelContent,
  ModelSync,
  type WithEncoding,
} from '../../core/session/model-sync.ts';
import type { Merged } from '../../core/state.ts';
import { isWanted } from '../../core/state-machine.ts';
import { noSuchFragment } from '../../core/transition.ts';
import type { LoopTrainer } from './loop-trainer.ts';
import { codecOf, isDelta, type SliceOwners, sendsDeltas } from './slice-owners.ts';

/** The status with which a host cancels an upload. */
const GONE = 410;

/**
 * Directs the ranks of a training loop, which hold the global model and the codec state in slices, and transfer them.
 * No parameter passes through this process, unless a connection needs whole fragments.
 *
 * Owners decode one version at a time, as it streams. Downloads therefore begin in the order of the messages.
 */
export class OwnerSync extends ModelSync {
  readonly #owners: SliceOwners;
  readonly #trainer: LoopTrainer;
  /** A new version reuses the array of a residual, which an update or a checkpoint may still read. */
  readonly #exclusively = pLimit(1);
  /** By fragment: resolve when the last snapshot is copied, and when the last update is encoded. */
  readonly #copied: Promise<void>[] = [];
  readonly #encoded: Promise<unknown>[] = [];
  readonly #decoded: Merged[] = [];

  constructor(context: SessionContext, owners: SliceOwners, trainer: LoopTrainer) {
    super(context);
    this.#owners = owners;
    this.#trainer = trainer;
  }

  /** The owners begin at the welcome, before the model is downloaded. */
  open(outer: Parameters<SliceOwners['begin']>[0]): void {
    this.context.inBackground(() => this.#exclusively(() => this.#owners.begin(outer)));
  }

  async begin(): Promise<void> {}

  override announce(content: ModelContent): void {
    const download = this.#owners.downloads.get(content)!;
    if (download.isAbandoned || !this.#isWanted(content)) return download.prepared.resolve();
    this.context.inBackground(async () => {
      await this.#beginVersion(content, true);
      download.isBegun = true;
      download.prepared.resolve();
    });
  }

  async store(content: ModelContent, { payload, sink }: Download): Promise<void> {
    const stored = sink?.takeFloats?.();
    try {
      if (!this.#isWanted(content)) return;
      if (!this.#owners.downloads.has(content)) await this.#distribute(content, stored ? floatBytes(stored) : payload);
      // Once the trainer is prepared, the state machine says what the version is for.
      if (!this.context.state.prepared) await this.#owners.commit(content.fragment, content.version, 'reset');
    } finally {
      release(stored);
    }
  }

  #isWanted(content: ModelContent): boolean {
    if (this.#owners.bounds[content.fragment] === undefined) throw noSuchFragment(content.fragment);
    return content.kind === 'merged' || isWanted(this.context.state, content);
  }

  #beginVersion(content: ModelContent, isResumable: boolean): Promise<void> {
    const { fragment, version } = content;
    // The state machine refuses a version without its place.
    const round = this.context.state.places[fragment]?.find((each) => each.version === version)?.round ?? 0;
    return this.#exclusively(async () => {
      await this.#encoded[fragment];
      await this.#owners.beginVersion(content, round, isResumable);
    });
  }

  /** Deals out a whole payload, from a connection without slices. */
  async #distribute(content: ModelContent, payload: ReturnType<typeof floatBytes>): Promise<void> {
    const [bounds, codec] = [this.#owners.bounds[content.fragment]!, codecOf(content)];
    const elements = bounds.at(-1)!.end;
    if (codecParts(codec).kind !== 'numbers' || payload.length !== encodedBytes(codec, elements))
      throw malformed(`it has ${payload.length} bytes in ${codec}, for a sliced fragment of ${elements} values`);
    await this.#beginVersion(content, false);
    for (const [slice, { begin, end }] of bounds.entries()) {
      const cut = isDelta(content)
        ? cutNumbers(codec, elements, payload as Uint8Array, begin, end)
        : payload.subarray(4 * begin, 4 * end);
      await this.#owners.one(content.fragment, slice, 'decode', [], cut);
    }
  }

  async hashOf(fragment: number): Promise<string> {
    const digests = this.#owners.bounds[fragment]!.map((_, slice) =>
      this.#owners.one<Uint8Array>(fragment, slice, 'digests'),
    );
    return hex(await digest(Buffer.concat(await Promise.all(digests))));
  }

  decode(content: Merged): void {
    this.#decoded.push(content);
  }

  get hasDecoded(): boolean {
    return this.#decoded.length > 0;
  }

  async applyDecoded(): Promise<void> {
    for (const content of this.#decoded.splice(0)) {
      await this.#owners.commit(content.fragment, content.version, 'merged');
      this.outbox.merged(content.fragment);
      await this.context.dispatch({ kind: 'opened', content });
    }
  }

  async take({ fragment, keep }: Effect<'take'>): Promise<void> {
    if (keep.kind === 'share' && keep.share === 1) return;
    await this.#copied[fragment];
    const [seconds] = await this.context.timed('take', () => this.#trainer.apply(fragment, keep));
    this.context.counters.took('exchangeS', seconds);
    await this.#owners.each(fragment, 'applied');
  }

  async setVersion(effect: Effect<'rebase' | 'show' | 'reset'>): Promise<void> {
    if (effect.kind === 'rebase') return this.#owners.each(effect.fragment, 'rebase', effect.version);
    const { fragment, version } = effect.content;
    if (this.context.state.prepared)
      await this.#owners.commit(fragment, version, effect.kind === 'show' ? 'shown' : 'reset');
  }

  save(checkpoint: string | null, clocks: readonly FragmentClock[]): Promise<void> {
    return this.context.longTask(this.#exclusively(() => this.#trainer.save(checkpoint, clocks)));
  }

  async restore(checkpoint: string | null): Promise<readonly FragmentClock[] | null> {
    const versions = this.context.state.clocks.map(({ version }) => version);
    return (await this.context.longTask(this.#trainer.restore(checkpoint, versions)))?.clocks ?? null;
  }

  async read(fragment: number): Promise<void> {
    const [seconds, { copied }] = await this.context.timed('copy', async () => {
      await this.#encoded[fragment];
      return this.#trainer.read(fragment, null);
    });
    this.#copied[fragment] = copied;
    this.context.counters.took('exchangeS', seconds);
  }

  protected get prefersSlices(): boolean {
    return true;
  }

  protected async encodeSlices(effect: Contribute): Promise<EncodedSlices> {
    const { fragment } = effect.content;
    const { form, codec, slices: hashes } = await this.#encode<string>(effect, true);
    const update = this.#encoded[fragment];
    const slices = this.#owners.bounds[fragment]!.map(async ({ begin, end }, slice) => {
      const transfer: HeldSlice['transfer'] = (location, signal) => {
        if (this.#encoded[fragment] !== update)
          return Promise.resolve({ status: GONE, why: 'a later update has begun' });
        const cancel = (): void => {
          if (this.#encoded[fragment] === update) this.#owners.each(fragment, 'end_upload').catch(() => {});
        };
        signal.addEventListener('abort', cancel);
        return this.#owners
          .one<null>(fragment, slice, 'put', [location])
          .finally(() => signal.removeEventListener('abort', cancel));
      };
      return { hash: await hashes[slice]!, payload: { length: encodedBytes(codec, end - begin), transfer } };
    });
    return { form, codec, slices };
  }

  protected async encodeWhole(effect: Contribute): Promise<WithEncoding> {
    const { form, codec, slices } = await this.#encode<Uint8Array>(effect, false);
    const bounds = this.#owners.bounds[effect.content.fragment]!;
    const elements = bounds.at(-1)!.end;
    const payload = new Uint8Array(encodedBytes(codec, elements));
    const pasted = bounds.map(async ({ begin, end }, slice) =>
      pasteNumbers(codec, elements, payload, begin, end, await slices[slice]!),
    );
    return { encoded: Promise.all(pasted).then(() => ({ form, codec, payload })) };
  }

  /** Fixes the update's base, which the next effect may replace, and starts to encode its slices. */
  async #encode<T>(
    { content: { fragment, round }, stepsSinceRead, thrifty }: Contribute,
    hashes: boolean,
  ): Promise<{
    readonly form: EncodedFragment['form'];
    readonly codec: NumberCodecName;
    readonly slices: readonly Promise<T>[];
  }> {
    const { place, work } = this.context.state;
    const hasDeltas = sendsDeltas(work!.outer);
    const codec = (hasDeltas ? (thrifty ?? work!.outer.upCodec) : 'f32') as NumberCodecName;
    await (stepsSinceRead === null ? this.read(fragment) : this.#encoded[fragment]);
    return this.#exclusively(async () => {
      const begun = Promise.all([this.#owners.each(fragment, 'begin_update', round, codec), this.#copied[fragment]]);
      const slices = this.#owners.bounds[fragment]!.map((_, slice) =>
        begun.then(() => this.#owners.one<T>(fragment, slice, 'encode', [place, hashes])),
      );
      this.#encoded[fragment] = Promise.allSettled(slices).then(() => {});
      return { form: hasDeltas ? 'update' : 'parameters', codec, slices };
    });
  }
}
