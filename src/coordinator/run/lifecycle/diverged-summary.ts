import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { count } from '../../../util/format.ts';
import { divergenceRemedy } from '../../config/checks/stability-checks.ts';
import { describeDivergence, failedRecoveries } from '../../core/faults/index.ts';
import type { RunState } from '../../core/state.ts';
import type { Summary } from '../../report/summary.ts';
import type { KeptModel } from '../checkpoints/best-model.ts';
import { withKeptFigures } from '../checkpoints/best-summary.ts';
import { whyNoSpikeRecovery } from '../prepare/coordinator-settings.ts';

/** Makes a diverged run's summary describe the model that was kept, and say what happened and what to change. */
export function withDivergence(summary: Summary, job: Job, state: RunState, kept: KeptModel): Summary {
  const { diverged, best } = state.divergence ?? {};
  if (diverged === undefined) return summary;
  const keptStep = kept.validated?.runStep ?? 0;
  const model =
    keptStep === 0 ? 'the initial one, as no saved model was better' : `the best saved, from step ${keptStep}`;
  const what = `${describeDivergence(diverged, best)}${recoveryText(job, state)}. The run folder's model is ${model}`;
  const remedy = divergenceRemedy(job);
  return {
    ...withKeptFigures(summary, kept),
    reason: summary.status === 'failed' ? `${what}. ${remedy}` : summary.reason,
    diverged: { step: diverged.runStep, loss: diverged.loss, keptStep, what, remedy },
  };
}

function recoveryText(job: Job, state: RunState): string {
  const [attempts, whyOff] = [failedRecoveries(state).length, whyNoSpikeRecovery(job)];
  if (attempts > 0) return `. ${count(attempts, 'rollback')} did not help`;
  // A served run also rolls back to undo what may be an island's fault.
  return whyOff === undefined || state.rollbacks?.length ? '' : `. The run did not roll back: ${whyOff}`;
}
