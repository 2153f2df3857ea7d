import { tokenOf } from '../../../data/hub/local-cache.ts';
import { runKindOf } from '../../../exchange/protocol/run-file/run-kind.ts';
import { energyPlanNotices } from '../../config/checks/energy-plan-checks.ts';
import { examplePrivacyNotices } from '../../config/checks/example-privacy-checks.ts';
import { outerNotices } from '../../config/checks/outer-checks.ts';
import { questionNotices } from '../../report/question-text.ts';
import { linkNotices, privacyNotices } from '../../report/run-notices.ts';
import type { PreparedRun } from './prepare-run.ts';

/** The notices that a run prints when it starts. @param upBitsPerS the host's upload limit, or null if there is none */
export function noticesOf(
  { job, notices, keyEffects = [], fragments, trainedCount }: PreparedRun,
  upBitsPerS: number | null,
): readonly string[] {
  const kind = runKindOf(job);
  if (kind.name === 'analytics') return [...notices, ...questionNotices(kind.job)];
  return [
    ...notices,
    ...keyEffects,
    ...outerNotices(job),
    ...linkNotices(job, fragments, upBitsPerS),
    ...privacyNotices(job, trainedCount),
    ...examplePrivacyNotices(job),
    ...energyPlanNotices(job, Date.now()),
    ...hubLoginNotices(job),
  ];
}

function hubLoginNotices({ publish }: PreparedRun['job']): readonly string[] {
  const expiresAtS = publish?.hub && tokenOf(process.env)?.expiresAtS;
  if (expiresAtS === undefined) return [];
  const day = new Date(1000 * expiresAtS).toISOString().slice(0, 10);
  return [`Your Hugging Face login expires on ${day}. For later pushes, set HF_TOKEN to a permanent token.`];
}
