import { sparseCodecOf } from '../../outer/settings.ts';
import { isExternal } from '../../protocol/run-file/external.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import type { Rule } from './rule.ts';

/** Contradictions of a run file that `outer-checks.ts` refuses: what settings of Muon's momentum cannot go with. */

export const slowMomentumRules = (job: Job): readonly Rule[] =>
  job.inner.slowMomentum === undefined ? [] : needsMuon(job, 'inner.slowMomentum');

export function sharedMomentumRules(job: Job): readonly Rule[] {
  const { outer, model } = job;
  if (outer.shareMomentumEvery === undefined) return [];
  const setting = 'outer.shareMomentumEvery';
  const sparse = sparseCodecOf(outer);
  const against = (broken: boolean, why: string): Rule => ({
    broken,
    what: `${setting} ${why}.`,
    remedy: 'Choose one of them.',
  });
  return [
    ...needsMuon(job, setting),
    against(outer.secureAggregation !== undefined, 'needs a second sum, and outer.secureAggregation opens one a round'),
    against(model.personal !== undefined, 'sends gradients of all matrices, and model.personal keeps a layer at home'),
    against(outer.sampling !== undefined, 'is for islands that train every round, and outer.sampling picks some'),
    against(outer.pull === 'due', 'averages over islands, and outer.pull due merges them one by one'),
    against(
      outer.maxStaleness > 0,
      `needs differences to one average, and outer.maxStaleness is ${outer.maxStaleness}`,
    ),
    against(sparse !== undefined, `needs all of a momentum at once, and the codec ${sparse} holds most of it back`),
    against(outer.fragments === 1_000, 'takes a fragment of its own, and outer.fragments 1000 leaves none'),
  ];
}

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
