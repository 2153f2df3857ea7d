import { fragmentsIn } from '../../exchange/outer/fragments/fragments.ts';
import type { Content } from '../../exchange/protocol/frame.ts';
import { STATE_PART_BYTES } from '../../exchange/protocol/hand-over.ts';
import type { Manifest } from '../../exchange/protocol/manifest.ts';

/** Size limits for downloads from the coordinator, derived from the manifest in the welcome message. */

/** A tokenizer or table layout. */
export const MAX_PREPARATION_BYTES = 2 ** 28;
/** Frozen base weights, which are streamed to disk: 137 billion 16-bit values. */
export const MAX_BASE_BYTES = 2 ** 38;
/** Upper bounds for every codec: bytes per value, and fixed overhead. */
const BYTES_PER_ELEMENT = 8;
const OVERHEAD_BYTES = 2 ** 20;

/** @param manifest undefined before the welcome message, when no fragment is accepted */
export function maxDownloadBytes({ kind, ...content }: Content, manifest: Manifest | undefined): number {
  switch (kind) {
    case 'preparation':
      return MAX_PREPARATION_BYTES;
    case 'base':
      return MAX_BASE_BYTES;
    case 'optimizer':
      return STATE_PART_BYTES;
    case 'global':
    case 'merged':
    case 'regional': {
      const { fragment } = content as { readonly fragment: number };
      const elements = (manifest === undefined ? [] : fragmentsIn(manifest))[fragment]?.elements;
      return elements === undefined ? 0 : BYTES_PER_ELEMENT * elements + OVERHEAD_BYTES;
    }
    case 'piece':
      return manifest === undefined
        ? 0
        : Math.max(...fragmentsIn(manifest).map(({ elements }) => BYTES_PER_ELEMENT * elements + OVERHEAD_BYTES));
    case 'contribution':
    case 'reduced':
    case 'answer':
    case 'sum':
      return 0;
  }
}
