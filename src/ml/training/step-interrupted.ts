/** Thrown by an engine's `step` after `interrupt`, and by an abandoned start. Nothing changed, so both can be repeated. */
export class StepInterrupted extends Error {}

export function nullIfInterrupted(error: unknown): null {
  if (error instanceof StepInterrupted) return null;
  throw error;
}
