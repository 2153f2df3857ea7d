import type { EventView } from './history.ts';

const ROUTINE_KINDS: readonly string[] = ['merge', 'evaluation', 'checkpoint', 'sample'];

/** Whether an event recurs throughout a healthy run. The event log can hide these, so that they do not bury the rest. */
export const isRoutine = ({ kind, level }: Pick<EventView, 'kind' | 'level'>): boolean =>
  ROUTINE_KINDS.includes(kind) && (level === 'info' || level === 'good');
