import { isExternal } from '../../protocol/external.ts';
import type { Job } from '../../protocol/run-file.ts';
import type { Rule } from './rule.ts';

/** Contradictions of a run file that `outer-checks.ts` refuses: what settings of Muon's momentum cannot go with. */

export const slowMomentumRules = (job: Job): readonly Rule[] =>
  job.inner.slowMomentum === undefined ? [] : needsMuon(job, 'inner.slowMomentum');

const needsMuon = (job: Job, setting: string): readonly Rule[] => [
  {
    broken: isExternal(job),
    what: `${setting} is about the inner optimizer, and with model.architecture external that is the affair of its islands.`,
    remedy: `Leave ${setting} out.`,
  },
  {
    broken: job.inner.optimizer !== 'muon',
    what: `${setting} is about Muon's momentum, and inner.optimizer is ${job.inner.optimizer}.`,
    remedy: `Set inner.optimizer to muon, or leave ${setting} out.`,
  },
];
