/**
 * Released peers and stored logs mark a few cases by a sentence, and have no field for a code. These sentences are
 * therefore part of the protocol and must not be reworded. Only this file reads them, and converts them to codes.
 */
import { LEFT_AFTER_REVIEW } from './status.ts';

/** The `what` of the refusal with which a host answers an island of a run that is over. */
export const runEndedSentence = (run: string): string => `The run ${run} has ended.`;

export const refusalSubcode = ({
  code,
  what,
}: {
  readonly code: string;
  readonly what: string;
}): 'run-ended' | undefined =>
  code === 'HELIO-4003' && /^The run \S+ has ended\.$/.test(what) ? 'run-ended' : undefined;

/** Why an island has left, from the `reason` of its `leaving` message. Islands put an error's code in parentheses. */
export function departureCode(reason: string): 'reviewed' | 'diverged' | undefined {
  if (reason === LEFT_AFTER_REVIEW) return 'reviewed';
  return reason.includes('(HELIO-2002)') ? 'diverged' : undefined;
}

const RESTORED = 'restored ';

/** The `reason` in the record of an island that has restored a checkpoint. */
export const restoredReason = (checkpoint: string): string => RESTORED + checkpoint;

export const restoredCheckpointOf = (reason: string): string | undefined =>
  reason.startsWith(RESTORED) ? reason.slice(RESTORED.length) : undefined;
