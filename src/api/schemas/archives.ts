import { z } from 'zod';
import { count } from './fields.ts';

/** The archives of Heliotrope that a community server offers to the owners of machines. */
export const archiveSchema = z.object({
  name: z.string(),
  version: z.string(),
  system: z.enum(['windows', 'macos', 'linux']),
  architecture: z.enum(['x64', 'arm64']),
  bytes: count,
  /** In hexadecimal. */
  sha256: z.string(),
});
export type ArchiveView = z.output<typeof archiveSchema>;
