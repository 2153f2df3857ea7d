import { z } from 'zod';
import { NUMBER_CODECS } from './codec-names.ts';

/** Maximum merges that one upload may span. A later update would be too stale to use. */
export const MAX_UPLOAD_MERGES = 64;

/** Upload settings for an island on a slow link (capability `thin-link`). */
export const slowLinkSettingsSchema = z.object({
  /** One of the manifest's fallback codecs. Default: the run's codec. */
  codec: z.enum(NUMBER_CODECS).optional(),
  /** The island contributes to one in this many merges. It keeps training during the upload, and merges do not wait. */
  merges: z.int().min(1).max(MAX_UPLOAD_MERGES),
  upBitsPerS: z.number().min(0),
});
export type SlowLinkSettings = z.output<typeof slowLinkSettingsSchema>;

/** Describes the settings: "updates are sent in int2; uploads once every 3 merges". */
export const describeSlowLink = ({ codec, merges }: SlowLinkSettings): string =>
  `updates are sent ${codec === undefined ? 'as usual' : `in ${codec}`}${merges === 1 ? '' : `; uploads once every ${merges} merges`}`;
