import { malformed } from '../../exchange/outer/codecs/index.ts';
import { numberCodec } from '../../exchange/outer/codecs/numbers.ts';
import { openInto } from '../../exchange/outer/encoded-fragment.ts';
import type { SliceBounds } from '../../exchange/outer/slices.ts';
import type { NumberCodecName } from '../../exchange/protocol/codec-names.ts';
import type { EncodedFragment } from '../../exchange/protocol/frame.ts';
import { rangeOf } from '../../util/float-range.ts';
import { type Floats, freeNow, release, zerosLike } from '../../util/floats.ts';

interface Download {
  readonly fragment: number;
  readonly slices: { readonly range: SliceBounds; readonly encoded: EncodedFragment }[];
  /** The first `count` slices, decoded on top of `base`. */
  decoded?: { readonly base: Floats; readonly parameters: Floats; count: number } | undefined;
}

/**
 * Decodes the slices of merged fragments as they arrive, on top of the island's newest version. The state machine learns
 * of a merge only when it is complete, and may have replaced that version by then; the slices are then decoded again.
 */
export class MergedSlices {
  readonly #newestOf: (fragment: number) => Floats | undefined;
  readonly #downloads = new Map<number, Download>();

  /** @param newestOf undefined while the island has no model */
  constructor(newestOf: (fragment: number) => Floats | undefined) {
    this.#newestOf = newestOf;
  }

  /** @param id numbers the downloads in the order of their versions @throws as {@link finish} */
  add(id: number, fragment: number, range: SliceBounds, encoded: EncodedFragment): void {
    const download = this.#downloads.get(id) ?? { fragment, slices: [] };
    this.#downloads.set(id, download);
    download.slices.push({ range, encoded });
    if (this.#earlier(id, fragment).length === 0) this.#decode(download);
  }

  /**
   * The parameters of a complete download, which the caller releases.
   * @throws HelioError HELIO-4004 if a slice is malformed, HELIO-4008 if a value is not finite
   */
  finish(id: number): Floats {
    const download = this.#downloads.get(id);
    if (download === undefined) throw malformed('it has no slices');
    // The island has skipped these, or lost them with a connection.
    for (const earlier of this.#earlier(id, download.fragment)) this.drop(earlier);
    try {
      this.#decode(download);
      const { parameters } = download.decoded!;
      download.decoded = undefined;
      return parameters;
    } finally {
      this.drop(id);
    }
  }

  drop(id: number): void {
    const download = this.#downloads.get(id);
    this.#downloads.delete(id);
    release(download?.decoded?.parameters);
    for (const { encoded } of download?.slices ?? []) freeNow(encoded.payload);
  }

  #earlier(id: number, fragment: number): readonly number[] {
    return [...this.#downloads].flatMap(([other, each]) => (other < id && each.fragment === fragment ? [other] : []));
  }

  #decode(download: Download): void {
    const base = this.#newestOf(download.fragment);
    if (base === undefined) return;
    if (download.decoded?.base !== base)
      download.decoded = { base, parameters: download.decoded?.parameters ?? zerosLike(base), count: 0 };
    const { decoded, slices } = download;
    for (; decoded.count < slices.length; decoded.count++) {
      const { range, encoded } = slices[decoded.count]!;
      const { begin, end } = range;
      const codec = numberCodec(encoded.codec as NumberCodecName, end - begin);
      openInto(encoded, codec, rangeOf(base, begin, end), rangeOf(decoded.parameters, begin, end));
    }
  }
}
