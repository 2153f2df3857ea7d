import { z } from 'zod';

const MAX_CHARS = 60;

/** Control and directional characters could hide or reorder the text around them. Joiners are part of some scripts. */
const label = z
  .string()
  .trim()
  .min(1, 'must not be empty')
  .max(MAX_CHARS, `must have at most ${MAX_CHARS} characters`)
  .regex(/^(?:[^\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]|\u200c|\u200d)*$/u, 'must be one line without control characters');

/**
 * The profile that an island's owner consents to show on a run's public page. An island without a profile is anonymous
 * there.
 */
export const publicProfileSchema = z.object({
  name: label.describe('Your name on the public page of a run.'),
  region: label.optional().describe('Your region on that page, as free text, such as "Bavaria, Germany".'),
});
export type PublicProfile = z.output<typeof publicProfileSchema>;
