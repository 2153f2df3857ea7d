import { type OuterSettings, sendsWhole } from '../outer/settings.ts';
import { standing } from '../protocol/standing.ts';
import { releaseEvaluation } from './evaluation.ts';
import { leave } from './membership.ts';
import { keysOf } from './persistent-map.ts';
import type { Island } from './state.ts';
import type { Step } from './step.ts';

/**
 * Islands to which merges come faster than their downlinks carry them. Whatever they train is to a model that is gone, so they hold. One that has missed merges connects anew for the
 * newest model, as it may have been a moment's trouble. If it falls behind again it rests, each time for longer: every try costs it and the host a whole model.
 */

/** So many merges are sent to one that still receives. Further behind, the newest model is shorter than all that it has missed. */
const MOST_MERGES = 8;
/** What it trains one round behind still counts, a merge later. */
const ROUNDS_BEHIND = 2;
const LEAST_REST_MS = 10 * 60_000;
const MOST_REST_MS = 12 * 3_600_000;

const WHY = 'Merges come faster than its downlink carries them';
const HELP = 'A faster link helps; so do more outer.innerSteps or a smaller outer.downCodec in the run file.';
export const CATCHES_UP = standing('holding', 'thin-downlink', `${WHY}. It trains again once it has caught up.`);

/** Whether it is sent what is merged now. */
export const keepsUp = ({ settings, state }: Step, { downlink }: Island): boolean =>
  downlink?.is !== 'receiving' || state.merges - downlink.sinceMerges < mostMerges(settings.outer);

const mergesUntilHold = ({ fragments }: OuterSettings): number => Math.min(MOST_MERGES, ROUNDS_BEHIND * fragments);
/** Where each is as long as the model, more of them help nobody who holds. */
const mostMerges = (outer: OuterSettings): number => (sendsWhole(outer) ? mergesUntilHold(outer) : MOST_MERGES);

/** Before a merge is sent, so that it does not hear of it behind one more. */
export function holdIfBehind(step: Step, { name, downlink }: Island): void {
  if (downlink?.is !== 'receiving' || downlink.holds === true) return;
  const behind = step.state.merges + 1 - downlink.sinceMerges;
  if (behind < mergesUntilHold(step.settings.outer)) return;
  step.island(name, { downlink: { ...downlink, holds: true } });
  step.send(name, { kind: 'wait' });
  step.send(name, { kind: 'standing', ...CATCHES_UP });
}

/** All that it was sent is there. @param island as it was while it received */
export function hasReceived(step: Step, { name, sent, downlink, fellBehind = 0 }: Island): void {
  if (step.state.fragments.every(({ version }, index) => version === sent[index])) {
    if (downlink!.holds === true) step.send(name, { kind: 'start' });
    return;
  }
  step.island(name, { fellBehind: fellBehind + 1 });
  const { quorum } = step.settings.outer;
  const isNeeded = step.state.islands.training.size <= (quorum === 'all' ? 1 : quorum);
  if (fellBehind === 0 || isNeeded) return connectAnew(step, name);
  const { nowMs } = step;
  const triedMs = nowMs - downlink!.sinceMs;
  const restMs = Math.min(MOST_REST_MS, 2 ** (fellBehind - 1) * Math.max(LEAST_REST_MS, 4 * triedMs));
  const what = `${WHY}. It rests for ${Math.round(restMs / 60_000)} min, and then tries again. ${HELP}`;
  const told = standing('away', 'thin-downlink', what);
  const rest = { sinceMs: nowMs, untilMs: nowMs + restMs, connected: true, isOrdered: true } as const;
  // Still behind: so it is sent nothing, and asked for nothing.
  step.island(name, { status: 'away', told, rest, downlink });
  releaseEvaluation(step, name);
  step.send(name, { kind: 'wait' });
  step.send(name, { kind: 'standing', ...told });
  step.record({ kind: 'island', island: name, status: 'away', reason: what });
}

/** A rest is over at its time, or as soon as the run cannot go on without that island. */
export function endRests(step: Step): void {
  for (const name of keysOf(step.state.islands.away)) {
    const { isOrdered, connected, untilMs } = step.islandOf(name).rest!;
    if (isOrdered && connected && (step.nowMs >= untilMs || step.state.phase === 'paused')) connectAnew(step, name);
  }
}

function connectAnew(step: Step, name: string): void {
  leave(step, name, 'connects anew for the newest model', 'connected-again');
  step.effect({ kind: 'disconnect', island: name });
}
