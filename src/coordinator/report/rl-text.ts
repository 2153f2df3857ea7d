import { count, integer } from '../../util/format.ts';
import type { RlRecord } from '../core/feature-state/rl-state.ts';
import type { Summary } from './summary.ts';

/** The sentences of reinforcement learning, for the log, the final report and the model card. */

export function describeRlRecord(record: RlRecord): string | undefined {
  switch (record.kind) {
    case 'rl-step':
      return undefined;
    case 'rl-validation': {
      const unscored = record.unscored === 0 ? '' : `, of which ${record.unscored} could not be scored and count as 0`;
      return `held-out reward ${record.reward.toFixed(3)} at step ${record.runStep} (${count(record.prompts, 'prompt')}${unscored})`;
    }
    case 'rl-rejected':
      return `rejected ${count(record.groups, 'group')} of rollouts from ${record.island}: ${record.reason}`;
    case 'rl-warning':
      return record.what;
  }
}

export function rlResultOf({ reward, heldOutReward, groups }: NonNullable<Summary['rl']>, steps: number) {
  const { before, after, afterStep } = heldOutReward;
  const shown = (value: number | null): string => value?.toFixed(3) ?? '–';
  return {
    before: shown(before),
    after: shown(after),
    of: `${reward} reward of greedy completions${afterStep === null || afterStep === steps ? '' : `, last measured at step ${afterStep}`}`,
    rollouts: `${count(groups.accepted, 'group')} accepted, ${integer(groups.rejected)} rejected, ${integer(groups.stale)} too stale`,
  };
}
