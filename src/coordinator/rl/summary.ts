import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { INITIAL_RL_STATE } from '../core/feature-state/rl-state.ts';
import { allIslands } from '../core/membership/roster.ts';
import type { RunState } from '../core/state.ts';
import type { Summary } from '../report/summary.ts';

/** Adds the result of reinforcement learning to a run's summary. Other runs' summaries are unchanged. */
export function withRlResult(summary: Summary, { rl: settings }: Job, state: RunState): Summary {
  if (settings === undefined) return summary;
  const { first, last, accepted, rejected, stale } = state.rl ?? INITIAL_RL_STATE;
  const roles = new Map(allIslands(state.islands).map(({ name, role }) => [name, role]));
  const after = last !== undefined && last.version > 0 ? last : undefined;
  return {
    ...summary,
    // The islands' own counts cover each token twice: once generated, and once trained on.
    tokens: state.mergedTokens,
    trainingLoss: null,
    rl: {
      reward: settings.reward?.kind ?? 'unknown',
      heldOutReward: { before: first?.reward ?? null, after: after?.reward ?? null, afterStep: after?.runStep ?? null },
      groups: { accepted, rejected, stale },
    },
    islandDetails: summary.islandDetails.map((detail) => ({ ...detail, role: roles.get(detail.island) })),
  };
}
