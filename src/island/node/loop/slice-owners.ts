import { encodedBytes } from '../../../exchange/outer/codecs/numbers.ts';
import { fragmentsIn } from '../../../exchange/outer/fragments/fragments.ts';
import type { OuterSettings } from '../../../exchange/outer/settings.ts';
import { type SliceBounds, slicesOf } from '../../../exchange/outer/slices.ts';
import type { NumberCodecName } from '../../../exchange/protocol/codec-names.ts';
import type { Manifest } from '../../../exchange/protocol/manifest.ts';
import { MAX_SLICE_REQUESTS } from '../../../exchange/protocol/slices.ts';
import type { ModelContent } from '../../core/session/model-sync.ts';
import type { SliceAssembly, SliceHolders } from '../../transport/slice-session.ts';
import type { LoopChannel } from './loop-channel.ts';

/** In each direction. One TCP connection rarely fills a long link. */
const MAX_CONNECTIONS_PER_RANK = 8;

/** With f32, a loop sends its parameters, which needs no common base. With staleness, bases can differ. */
export const sendsDeltas = ({ upCodec, maxStaleness }: OuterSettings): boolean => upCodec !== 'f32' || maxStaleness > 0;

export const isDelta = (content: ModelContent): boolean => content.kind === 'merged' && content.form === 'update';

export const codecOf = (content: ModelContent): NumberCodecName =>
  content.kind === 'merged' && content.form === 'update' ? (content.codec as NumberCodecName) : 'f32';

/** A download that waits for the session. */
export interface AnnouncedDownload {
  /** Resolves when the owners can take the slices. */
  readonly prepared: PromiseWithResolvers<void>;
  /** Whether the owners have begun this version. Otherwise nothing is fetched. */
  isBegun: boolean;
  isAbandoned: boolean;
}

/** Calls the `SliceOwner` of each rank of a loop (`python/src/heliotrope/island/slice_owner.py`). */
export class SliceOwners implements SliceHolders {
  readonly #channel: LoopChannel;
  readonly #manifest: Manifest;
  readonly #connectionsPerRank: number;
  /** By fragment and slice. */
  readonly bounds: readonly (readonly SliceBounds[])[];
  #owners: readonly (readonly number[])[] = [];
  /** The hashes of the slices of full parameters that have arrived, which an interrupted download keeps. */
  readonly #fetched: Map<number, string>[];
  /** Resolves when nothing writes to the array of an abandoned download any more. */
  #drained: Promise<unknown> = Promise.resolve();
  readonly downloads = new WeakMap<ModelContent, AnnouncedDownload>();
  readonly connections: number;

  constructor(channel: LoopChannel, manifest: Manifest, ranks: number) {
    this.#channel = channel;
    this.#manifest = manifest;
    this.bounds = fragmentsIn(manifest).map(({ elements }) => slicesOf(elements, manifest.sliceElements));
    this.#fetched = this.bounds.map(() => new Map());
    const owners = Math.min(ranks, this.bounds.flat().length);
    const share = Math.floor(MAX_SLICE_REQUESTS / (2 * owners));
    this.#connectionsPerRank = Math.max(1, Math.min(MAX_CONNECTIONS_PER_RANK, share));
    // Twice the connections, so that an owner has its next request before the last one is answered.
    this.connections = 2 * this.#connectionsPerRank * owners;
  }

  async begin(outer: OuterSettings): Promise<void> {
    const { tensors, sliceElements } = this.#manifest;
    const settings = [
      tensors,
      sliceElements,
      sendsDeltas(outer),
      outer.errorFeedback !== false,
      this.#connectionsPerRank,
    ];
    this.#owners = await this.#channel.inBackground(0, 'begin', settings);
    const others = [...new Set(this.#owners.flat())].filter((rank) => rank > 0);
    await Promise.all(others.map((rank) => this.#channel.inBackground(rank, 'begin', settings)));
  }

  /** Calls all owners of a fragment, with the fragment as the first argument. */
  async each(fragment: number, method: string, ...args: readonly unknown[]): Promise<void> {
    const ranks = [...new Set(this.#owners[fragment])];
    await Promise.all(ranks.map((rank) => this.#channel.inBackground(rank, method, [fragment, ...args])));
  }

  /** Calls the owner of a slice, with the fragment and the slice as the first arguments. */
  one<T>(
    fragment: number,
    slice: number,
    method: string,
    args: readonly unknown[] = [],
    payload?: Uint8Array,
  ): Promise<T> {
    return this.#channel.inBackground(this.#owners[fragment]![slice]!, method, [fragment, slice, ...args], payload);
  }

  /** @param round this island's latest round that the version includes @param isResumable whether its slices have hashes */
  async beginVersion(content: ModelContent, round: number, isResumable: boolean): Promise<void> {
    await this.#drained;
    if (isDelta(content) || !isResumable) this.#fetched[content.fragment]!.clear();
    await this.each(content.fragment, 'begin_version', round, codecOf(content), isDelta(content));
  }

  commit(fragment: number, version: number, how: 'merged' | 'shown' | 'reset'): Promise<void> {
    this.#fetched[fragment]!.clear();
    return this.each(fragment, 'commit', version, how);
  }

  assemble(content: ModelContent): SliceAssembly {
    const { fragment } = content;
    const download: AnnouncedDownload = { prepared: Promise.withResolvers(), isBegun: false, isAbandoned: false };
    this.downloads.set(content, download);
    const fetched = this.#fetched[fragment]!;
    return {
      isPrepared: download.prepared.promise,
      has: ({ begin }, hash) => !download.isBegun || fetched.get(begin) === hash,
      held: ({ begin, end }, hash) => ({
        length: encodedBytes(codecOf(content), end - begin),
        transfer: async (location) => {
          fetched.delete(begin);
          const failure = await this.one<null>(fragment, begin / this.#manifest.sliceElements!, 'fetch', [
            location,
            hash,
          ]);
          if (failure === null && !isDelta(content)) fetched.set(begin, hash);
          return failure;
        },
      }),
      finish: () => ({ payload: new Uint8Array(0) }),
      abandon: () => {
        download.isAbandoned = true;
        download.prepared.resolve();
        // A rank that has failed is reported to the session separately.
        if (download.isBegun) this.#drained = this.each(fragment, 'end_download').catch(() => {});
      },
    };
  }
}
