import type { RlBatch } from '../../../exchange/protocol/rl.ts';
import type { RlSettings } from '../../../exchange/protocol/run-file/rl.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import type { SessionContext } from '../../core/session/context.ts';
import type { RoleWorker } from './role.ts';

/** A learner checks the host's batches and trains on them. Its updates take the ordinary path through the merge. */
export function learnerRole(context: SessionContext, job: Job, rl: RlSettings): RoleWorker<RlBatch> {
  return {
    countsTowardRound: true,
    capacity() {
      const { steps, stepsUntilDue, handedIn } = context.state.clocks[0]!;
      return steps < stepsUntilDue && handedIn === null ? job.batch / rl.groupSize : 0;
    },
    async perform(batch) {
      const learned = await context.trainer.learn!(batch, context.state.clocks[0]!.version);
      if (learned === null) return 'interrupted';
      const { step, ...report } = learned;
      context.send({ kind: 'rl-verdicts', ...report });
      return step;
    },
  };
}
