/**
 * Resolves a tenant's run file to the run that a community server trains. Previews, quotes, jobs and the trials of
 * sweeps all use it, with or without a deadline. The server cannot know which islands a job will get, so the run's
 * length is a total, and `islands` only limits how many share it.
 */

import { atSettingLine } from '../../coordinator/config/checks/setting-lines.ts';
import { isFineTune } from '../../coordinator/config/defaults/fine-tune-defaults.ts';
import { isDefault, usesIslandPerDevice } from '../../coordinator/config/draft.ts';
import { type Sharing, type Submission, submittedJob } from '../../coordinator/config/submitted-run.ts';
import { prepareRun } from '../../coordinator/run/prepare/prepare-run.ts';
import { totalStepsNotices } from '../../coordinator/run/prepare/work-defaults.ts';
import { NON_ROBUST_RULES } from '../../exchange/outer/up-codecs.ts';
import { isEndless } from '../../exchange/protocol/run-file/endless.ts';
import { sharesSteps, totalStepsOf } from '../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { requireRentable } from '../../market/agents/tenant/requirements.ts';
import { HelioError } from '../../util/errors.ts';
import { type HostNeeds, hostNeedsOf } from './host-needs.ts';
import { previewOfRun, requireBuiltin } from './preview.ts';
import type { Preview } from './schema.ts';

export interface PlannedJob {
  /** The run file as it was written. */
  readonly written: Job;
  /** Its `order.islands` is the most that the job rents. */
  readonly preview: Preview;
  /** Resolves the run file to the previewed run again when the job starts. */
  readonly sharing: Sharing;
  readonly needs: HostNeeds;
  readonly whyNoHandOver?: string | undefined;
}

/** Undefined if the data or other stop rules set the length, and in reinforcement learning, where only learners step. */
function writtenTotalOf(job: Job, islands: number): number | undefined {
  const { steps, totalSteps } = job.stop;
  if (job.rl !== undefined || isEndless(steps)) return undefined;
  if (totalSteps !== undefined) return Math.min(totalSteps, totalStepsOf(job));
  const followsData = isFineTune(job) || job.stop.epochs !== undefined;
  return followsData && isDefault(job, 'stop.steps') ? undefined : steps * islands;
}

/** Settings that a run of one island would accept, but that would lose their purpose in it. */
function handOverObstacleIn({ outer, energy, islands, rl }: Job): string | undefined {
  if (outer.handOver === false) return 'outer.handOver is false';
  if (outer.dataAssignment === 'shards') return 'outer.dataAssignment is shards';
  if (rl !== undefined) return 'reinforcement learning keeps its learners';
  if (islands === 1) return undefined;
  if (!NON_ROBUST_RULES.has(outer.averaging)) return `outer.averaging ${outer.averaging} compares several islands`;
  if (outer.differentialPrivacy !== undefined) return 'outer.differentialPrivacy is calibrated for all islands';
  return energy.plan === undefined ? undefined : 'energy.plan chooses among its islands';
}

function fixedShardNotices(job: Job): readonly string[] {
  const { islands, rl, stop } = job;
  if (islands === 1 || rl !== undefined || isEndless(stop.steps) || sharesSteps(job)) return [];
  return [
    `With these outer settings, each island reads a fixed shard. The job is sure to train all its data only if ${islands} islands stay from start to end, and may otherwise end as incomplete.`,
  ];
}

/** @throws HelioError the error with which the job would fail to start */
export async function planJob(submission: Submission, roots: readonly string[]): Promise<PlannedJob> {
  const written = await submittedJob(submission, roots);
  requireRentable(written);
  requireBuiltin(written);
  // As in `heliotrope train` on one device, so that `stop.steps` means the same work there and here.
  const islands = usesIslandPerDevice(written) ? 1 : written.islands;
  const totalSteps = writtenTotalOf(written, islands);
  const planWith = async (sharing: Sharing): Promise<PlannedJob> => {
    const asked = await submittedJob({ ...submission, sharing }, roots);
    const run = await prepareRun(asked, '/');
    const [read, needs] = await previewOfRun(run, submission.file)
      .then((preview) => [preview, hostNeedsOf(run)] as const)
      .finally(run.close);
    const order = { ...read.order, islands: sharing.handsOver ? written.islands : islands };
    // The tenant is not warned about a key that the server has added.
    const hidden = written.stop.totalSteps === undefined ? totalStepsNotices(asked, run.job) : [];
    const notices = [...read.notices.filter((each) => !hidden.includes(each)), ...fixedShardNotices(run.job)];
    return { written, sharing, needs, preview: { ...read, order, notices } };
  };
  let whyNoHandOver = handOverObstacleIn(written);
  try {
    if (whyNoHandOver === undefined) return await planWith({ islands: 1, handsOver: true, totalSteps });
  } catch (error) {
    if (!(error instanceof HelioError) || error.code !== 'HELIO-1001') throw error;
    whyNoHandOver = `it cannot pass from island to island (${error.what.replace(/\.$/, '')})`;
  }
  const planned = await planWith({ islands, handsOver: false, totalSteps }).catch((error: unknown) =>
    Promise.reject(atSettingLine(error, `${submission.name}.yaml`, submission.file)),
  );
  return { ...planned, whyNoHandOver };
}
