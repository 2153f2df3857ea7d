import { sparseCodecOf } from '../../outer/settings.ts';
import { isExternal } from '../../protocol/run-file/external.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import type { Rule } from './rule.ts';

/** Settings that conflict with the options for Muon's momentum. */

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
    against(
      outer.secureAggregation !== undefined,
      'needs a second sum, but outer.secureAggregation reveals only one per round',
    ),
    against(
      model.personal !== undefined,
      'sends gradients of all matrices, but model.personal keeps one layer private',
    ),
    against(
      outer.sampling !== undefined,
      'needs every island to train every round, but outer.sampling selects only some',
    ),
    against(outer.pull === 'due', 'averages over islands, but outer.pull due merges them one at a time'),
    against(
      outer.maxStaleness > 0,
      `needs differences from a common average, but outer.maxStaleness is ${outer.maxStaleness}`,
    ),
    against(sparse !== undefined, `needs the whole momentum at once, but the codec ${sparse} holds most of it back`),
    against(outer.fragments === 1_000, 'needs one extra fragment, but outer.fragments 1000 is already the maximum'),
  ];
}

const needsMuon = (job: Job, setting: string): readonly Rule[] => [
  {
    broken: isExternal(job),
    what: `${setting} configures the inner optimizer, but with model.architecture external the islands run their own.`,
    remedy: `Remove ${setting}.`,
  },
  {
    broken: job.inner.optimizer !== 'muon',
    what: `${setting} configures Muon's momentum, but inner.optimizer is ${job.inner.optimizer}.`,
    remedy: `Set inner.optimizer to muon, or remove ${setting}.`,
  },
];
