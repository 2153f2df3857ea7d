/** Low-priority child process that scores a run's initial or trained model on its tasks. `score-run.ts` starts it. */

import { placeOfModel } from '../../../data/hub/model.ts';
import { lowerBackgroundPriority } from '../../../util/priority.ts';
import { loadJobTask } from '../../config/job-tasks.ts';
import { requireSameBase } from '../../config/model-chain.ts';
import { storedJobOf } from '../../config/run-file.ts';
import type { ScoreMessage } from './score-run.ts';
import { TaskScorer } from './task-scorer.ts';

const [, , folder, stage] = process.argv as unknown as [string, string, string, 'before' | 'after'];
const send = (message: ScoreMessage): Promise<unknown> => new Promise((resolve) => process.send!(message, resolve));
const failure = (error: unknown) =>
  send({ kind: 'failure', what: error instanceof Error ? error.message : String(error) });
const notify = (notice: string): void => void send({ kind: 'notice', notice });

async function scoreAll(): Promise<void> {
  const { model, seed, tasks = [] } = storedJobOf(folder);
  if (stage === 'before' && model.baseSha256 !== undefined) requireSameBase({ model }, folder);
  // Adapters start at zero, so the initial model of a fine-tuning run is its base.
  const scorer =
    stage === 'before' && model.base !== undefined
      ? new TaskScorer(placeOfModel(model.base, folder), undefined, { notify })
      : new TaskScorer(folder, stage === 'before' ? seed : undefined, { notify });
  for (const [index, entry] of tasks.entries()) {
    try {
      const task = scorer.encode(await loadJobTask(entry, folder));
      const {
        items,
        notices = [],
        ...result
      } = await scorer.score(task, (share) => {
        void send({ kind: 'progress', task: task.task.name, share });
      });
      for (const notice of notices) notify(notice);
      await send({ kind: 'result', index, result: { ...result, items: items.length } });
    } catch (error) {
      await failure(error);
    }
  }
  await scorer.close();
}

// The channel closes when the host ends, and nobody would read the scores.
process.once('disconnect', () => process.exit());
lowerBackgroundPriority();
await scoreAll().catch(failure);
process.disconnect?.();
