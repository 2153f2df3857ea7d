import { INITIAL_RL_STATE, type RlEvent } from '../../core/feature-state/rl-state.ts';
import { endRun, enterPhase } from '../../core/lifecycle/phases.ts';
import type { RunState } from '../../core/state.ts';
import type { MergeHooks, Transition } from '../../core/transition.ts';

/** The logged decisions of reinforcement learning. Rollouts themselves are never stored (`rollout-buffer.ts`). */

export const policyVersionOf = ({ fragments }: RunState): number => fragments[0]!.version;

/** Whether the current policy is due for validation. Learners get no training batch until it is done. */
export function needsValidation(state: RunState, everyMerges: number): boolean {
  const version = policyVersionOf(state);
  return state.rl?.last?.version !== version && (version % everyMerges === 0 || state.rl?.finalVersion === version);
}

export const rlHooks: MergeHooks = {
  delaysEnd(tx) {
    const { rl = INITIAL_RL_STATE, stopRequested } = tx.state;
    const version = policyVersionOf(tx.state);
    // A stop does not wait, because no rollout island may be left to validate.
    if (tx.settings.rl === undefined || stopRequested || rl.last?.version === version) return false;
    if (rl.finalVersion !== version) tx.update({ rl: { ...rl, finalVersion: version } });
    return true;
  },
};

export function handleRlEvent(tx: Transition, event: RlEvent): void {
  const { rl = INITIAL_RL_STATE } = tx.state;
  switch (event.kind) {
    case 'rl-judged':
      return tx.update({
        rl: {
          ...rl,
          cursor: event.cursor,
          accepted: rl.accepted + event.accepted,
          rejected: rl.rejected + event.rejected,
          stale: rl.stale + event.stale,
        },
      });
    case 'rl-validated': {
      const { kind: _, ...last } = event;
      return tx.update({ rl: { ...rl, last, ...(last.version === 0 ? { first: last } : {}) } });
    }
    case 'rl-failed':
      enterPhase(tx, 'failed', event.reason);
      return endRun(tx, 'failed', event.reason);
  }
}
