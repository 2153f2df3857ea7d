import { energyPlanNotices } from '../../config/checks/energy-plan-checks.ts';
import { examplePrivacyNotices } from '../../config/checks/example-privacy-checks.ts';
import { outerNotices } from '../../config/checks/outer-checks.ts';
import { isQuestion } from '../../protocol/run-file/job.ts';
import { questionNotices } from '../../report/question-text.ts';
import { linkNotices, privacyNotices } from '../../report/run-notices.ts';
import type { PreparedRun } from './prepare-run.ts';

/** The notices that a run prints when it starts. @param upBitsPerS the host's upload limit, or null if there is none */
export function noticesOf(
  { job, notices, fragments, trainedCount }: PreparedRun,
  upBitsPerS: number | null,
): readonly string[] {
  if (isQuestion(job)) return [...notices, ...questionNotices(job)];
  return [
    ...notices,
    ...outerNotices(job),
    ...linkNotices(job, fragments, upBitsPerS),
    ...privacyNotices(job, trainedCount),
    ...examplePrivacyNotices(job),
    ...energyPlanNotices(job, Date.now()),
  ];
}
