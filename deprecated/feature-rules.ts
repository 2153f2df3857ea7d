/** The per-feature rule lists that preceded the table of feature combinations (src/combinations). */

import type { FeatureId } from '../src/combinations/features.ts';
import { asSentence, involves, refusalError, refusalIn, refusalsOf } from '../src/combinations/lookup.ts';
import { personalRequirements, scaffoldRequirements } from '../src/config/checks/federated-checks.ts';
import { muonRequirements } from '../src/config/checks/outer-checks.ts';
import type { Rule } from '../src/config/checks/rule.ts';
import { parseRunFile, resolveJob } from '../src/config/run-file.ts';
import { samplingLimits } from '../src/config/site-limits.ts';
import type { OuterSettings } from '../src/outer/settings.ts';
import type { Job } from '../src/protocol/run-file/run-file.ts';

const conflictRules = (job: Job, id: FeatureId): readonly Rule[] =>
  refusalsOf(job)
    .filter((conflict) => involves(conflict, id))
    .map(({ reason, remedy }) => ({ broken: true, what: asSentence(reason), remedy }));

export const butterflyRules = (job: Job): readonly Rule[] => conflictRules(job, 'butterfly');

export const examplePrivacyRules = (job: Job): readonly Rule[] => [
  ...conflictRules(job, 'dp-sgd'),
  ...conflictRules(job, 'fixed-noise'),
];

export const personalRules = (job: Job): readonly Rule[] => [
  ...personalRequirements(job),
  ...conflictRules(job, 'personal'),
];

export const samplingRules = (job: Job): readonly Rule[] => [...conflictRules(job, 'sampling'), ...samplingLimits(job)];

export const scaffoldRules = (job: Job): readonly Rule[] => [
  ...conflictRules(job, 'scaffold'),
  ...scaffoldRequirements(job),
];

export const slowMomentumRules = (job: Job): readonly Rule[] =>
  job.inner.slowMomentum === undefined ? [] : [...conflictRules(job, 'slow-momentum'), ...muonRequirements(job)];

export const sharedMomentumRules = (job: Job): readonly Rule[] =>
  job.outer.shareMomentumEvery === undefined
    ? []
    : [...conflictRules(job, 'shared-momentum'), ...muonRequirements(job)];

/** @throws HelioError HELIO-4003 if a run with these settings cannot use relays */
export function requireRelayCompatible(outer: OuterSettings): void {
  const plain = resolveJob(parseRunFile('data: text', 'run.yaml'), 'run');
  const refusal = refusalIn('relay', { ...plain, outer: { ...plain.outer, ...outer } as Job['outer'] });
  if (refusal !== undefined) throw refusalError('HELIO-4003', refusal);
}
