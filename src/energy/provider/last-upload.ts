/** Lets a leased island upload its round before it stops. A lone island's round can hold an hour of work. */

import { explainedStatus } from '../../exchange/protocol/status.ts';
import type { OwnerRules } from '../../island/core/platform.ts';

/** The line on an island's stdin with which its provider asks for that. */
export const FINISH_LINE = 'finish';

const FINISHING = explainedStatus('away', 'lease-ended', 'Its lease has ended, and it uploads its last steps.');

/**
 * The owner's rules, with a pause from the time at which `finish` aborts. A paused island uploads its steps, and its
 * optimizer state if the run hands over, and then disconnects.
 */
export const withLastUpload = (rules: OwnerRules, finish: AbortSignal): OwnerRules => ({
  get rest() {
    // An island that the run's energy plan has paused would stay connected.
    const own = rules.rest?.reason === 'planned-later' && finish.aborted ? null : rules.rest;
    return own ?? (finish.aborted ? FINISHING : null);
  },
  get dutyShare() {
    return rules.dutyShare;
  },
  get share() {
    return rules.share;
  },
  planned: (plan) => rules.planned?.(plan),
  stepped: (tokens, computeMs) => rules.stepped?.(tokens, computeMs),
  watch(changed) {
    rules.watch(changed);
    finish.addEventListener('abort', changed);
  },
});

const POLL_MS = 250;

/** A signal that aborts when, after `finish`, the island has nothing more to upload. */
export function afterLastUpload(finish: AbortSignal, isUploading: () => boolean): AbortSignal {
  const done = new AbortController();
  const check = (): void => (isUploading() ? void setTimeout(check, POLL_MS).unref() : done.abort());
  finish.addEventListener('abort', check, { once: true });
  return done.signal;
}
