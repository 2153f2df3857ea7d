import path from 'node:path';
import { isEndless } from '../../../exchange/protocol/run-file/endless.ts';
import { totalStepsOf } from '../../../exchange/protocol/run-file/job.ts';
import { runKindOf } from '../../../exchange/protocol/run-file/run-kind.ts';
import { HelioError } from '../../../util/errors.ts';
import { runArgument } from '../../../util/run-argument.ts';
import { storedJobOf, storeJob } from '../../config/run-file.ts';
import { lockFolder } from '../../run-folder/run-lock.ts';

/**
 * Raises `stop.steps` in the run file of a run that is not hosted, so that it trains longer once it is resumed.
 * @throws HelioError HELIO-1006 if steps do not limit the run, or if its sites agreed to its length
 */
export function addSteps(folder: string, steps: number): void {
  const unlock = lockFolder(folder);
  try {
    const job = storedJobOf(folder);
    const isFederated = job.data.private || runKindOf(job).name === 'analytics';
    if (isFederated || isEndless(job.stop.steps))
      throw new HelioError(
        'HELIO-1006',
        `Cannot add steps to ${path.basename(folder)}: ${isFederated ? 'its sites have reviewed its run file' : 'it has no step limit'}.`,
        `Edit \`stop\` in the run's run.yaml, then run \`heliotrope serve --resume ${runArgument(folder)}\`.`,
      );
    const total = job.stop.totalSteps !== undefined && { totalSteps: totalStepsOf(job) + steps * job.islands };
    storeJob(folder, { ...job, stop: { ...job.stop, ...total, steps: job.stop.steps + steps } });
  } finally {
    unlock();
  }
}
