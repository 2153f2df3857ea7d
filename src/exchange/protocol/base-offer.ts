import { z } from 'zod';
import { HASH_PATTERN } from './hash.ts';

/** Describes the `base` transfer to an admitted island, so that it can resume it or get the bytes elsewhere. */

const hash = z.string().regex(HASH_PATTERN);
const size = z.int().min(0);

/** Each range costs a request, and the Hub allows an anonymous client 3,000 in five minutes. */
const MAX_HUB_RANGES = 1_500;

/** The transfer's bytes are the length of `header` in eight bytes, `header`, and then the ranges in order. */
const hubSourceSchema = z.object({
  /** `OWNER/NAME[@REVISION]` on the Hugging Face Hub. */
  model: z.string().max(300),
  /** The safetensors header, with its padding. */
  header: z.string().max(2 ** 18),
  /** With capability `published-base`, in place of `header`: its bytes after raw DEFLATE, in base64. */
  deflatedHeader: z
    .string()
    .max(2 ** 18)
    .optional(),
  /** `sha256` is absent if the host did not record it with its own download. */
  files: z.array(z.object({ path: z.string().regex(/^\w[\w.-]*\.safetensors$/), size, sha256: hash.optional() })),
  /** An index into `files`, an offset and a length. */
  ranges: z.array(z.tuple([size, size, size])).max(MAX_HUB_RANGES),
});
export type HubSource = z.output<typeof hubSourceSchema>;

export const baseOfferSchema = z.object({
  /** The content hash (`hash.ts`), against which the island verifies the bytes, wherever they come from. */
  hash,
  bytes: size,
  hub: hubSourceSchema.optional().catch(undefined),
  /** The base is not from the Hub, so a provider deletes it when the run ends. */
  isPrivate: z.boolean().optional(),
});
export type BaseOffer = z.output<typeof baseOfferSchema>;

export const isValidHubSource = (source: HubSource): boolean => hubSourceSchema.safeParse(source).success;
