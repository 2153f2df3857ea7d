import { roundsIn } from '../../../exchange/outer/settings.ts';
import { codecParts } from '../../../exchange/protocol/codec-names.ts';
import { isExternal } from '../../../exchange/protocol/run-file/external.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { count } from '../../../util/format.ts';
import { keyLabel } from '../key-names.ts';

/** Finds settings that are likely to diverge, and names values that suit the run. */

interface Risk {
  readonly what: string;
  /** Run-file keys under `outer`, with their suggested values. */
  readonly values: Readonly<Record<string, number | string>>;
}

/** Momentum μ averages about 1 / (1 − μ) merges. A run needs this many such spans to correct the first overshoot. */
const MOMENTUM_SPANS = 3;
/** The default rule uses up to 0.7, also in short runs. */
const MAX_SAFE_MOMENTUM = 0.7;
/** As many rounds as the default rule has in 400 steps with 4-bit updates. */
const SUGGESTED_ROUNDS = 40;
const MIN_INNER_STEPS = 5;
const SUGGESTED_ONE_IN = 8;

function risksOf({ outer, stop }: Job): readonly Risk[] {
  const { momentum, optimizer, oneStepDelay } = outer;
  const rounds = roundsIn(stop.steps, outer);
  const risks: Risk[] = [];
  const needed = Math.round(MOMENTUM_SPANS / (1 - momentum));
  // Adam and Yogi normalize their step, so their momentum does not amplify it.
  if (optimizer !== 'adam' && optimizer !== 'yogi' && momentum > MAX_SAFE_MOMENTUM && rounds < needed)
    risks.push({
      what: `outer.momentum ${momentum} needs about ${needed}`,
      // A merge that is applied one round late already overshoots without momentum.
      values: { momentum: oneStepDelay ? 0 : 0.3 },
    });
  for (const key of ['upCodec', 'downCodec'] as const) {
    const codec = codecParts(outer[key]);
    if (codec.kind === 'top' && codec.oneIn > SUGGESTED_ONE_IN && rounds < codec.oneIn)
      risks.push({
        what: `outer.${key} ${outer[key]} needs ${codec.oneIn} to send as many values as the model has`,
        values: { [key]: `top-1/${SUGGESTED_ONE_IN}+${codec.numbers}` },
      });
  }
  return risks;
}

/** The values that remove the risks, with shorter rounds if the run has too few, as a run-file entry. */
function suggestion({ outer, stop }: Job, risks: readonly Risk[]): string {
  const innerSteps = Math.max(outer.fragments, MIN_INNER_STEPS, Math.floor(stop.steps / SUGGESTED_ROUNDS));
  const values = {
    // Under differential privacy, more merges need more noise in each.
    ...(innerSteps < outer.innerSteps && outer.differentialPrivacy === undefined
      ? { innerSteps, ...(outer.overlapSteps >= innerSteps ? { overlapSteps: innerSteps >> 1 } : {}) }
      : {}),
    ...Object.fromEntries(risks.flatMap((risk) => Object.entries(risk.values))),
  };
  const entries = Object.entries(values).map(([key, value]) => `${key}: ${value}`);
  return `{ ${entries.join(', ')} } in outer${outer.strategy === 'auto' ? '' : ', or remove outer.strategy'}`;
}

/** Learning rates above these are more than ten times any default. SGD has no limit: its scale depends on the model. */
const MAX_PLAUSIBLE_RATES: Readonly<Record<string, number>> = { muon: 0.7, adamw: 0.1 };

/** The inner learning rates in use. Muon leaves embeddings and norms to AdamW. */
function innerRatesOf(job: Job): readonly { readonly key: string; readonly value: number }[] {
  if (isExternal(job)) return [];
  const keys = job.inner.optimizer === 'muon' ? (['rate', 'adamRate'] as const) : (['rate'] as const);
  return keys.map((key) => ({ key: keyLabel(`inner.${key}`), value: job.inner[key] }));
}

/** @returns undefined if all learning rates are plausible */
function extremeRates(job: Job): string | undefined {
  const limit = MAX_PLAUSIBLE_RATES[job.inner.optimizer] ?? Number.POSITIVE_INFINITY;
  const extreme = innerRatesOf(job).filter(({ value }) => value > limit);
  return extreme.length === 0 ? undefined : extreme.map(({ key, value }) => `${key} ${value}`).join(' and ');
}

/** Warnings before a run that is likely to diverge. */
export const stabilityNotices = (job: Job): readonly string[] => [...rateNotices(job), ...lengthNotices(job)];

function rateNotices(job: Job): readonly string[] {
  const rates = extremeRates(job);
  return rates === undefined ? [] : [`This run may diverge with ${rates}. The defaults are over ten times lower.`];
}

/** A warning if the run is too short for its `outer` settings. */
function lengthNotices(job: Job): readonly string[] {
  const risks = risksOf(job);
  if (risks.length === 0) return [];
  const rounds = count(roundsIn(job.stop.steps, job.outer), 'round');
  const needs = risks.map(({ what }) => what).join(', and ');
  return [`This run may train badly or diverge: it has ${rounds}, but ${needs}. Set ${suggestion(job, risks)}.`];
}

/** The remedy for a diverged run, as a sentence without its full stop. */
export function divergenceRemedy(job: Job): string {
  const { outer, inner } = job;
  const rates = extremeRates(job);
  if (rates !== undefined) return `Start a new run with the default learning rates instead of ${rates}`;
  const risks = risksOf(job);
  if (risks.length > 0) return `Start a new run with ${suggestion(job, risks)}`;
  const changes = [
    ...(isExternal(job) ? ["a lower learning rate in the islands' optimizer"] : []),
    ...innerRatesOf(job).map(({ key, value }) => `${key} below ${value}`),
    `outer.learningRate below ${outer.rate}`,
    ...(outer.momentum > 0 ? [`outer.momentum below ${outer.momentum}`] : []),
    ...((outer.differentialPrivacy ?? inner.differentialPrivacy) === undefined ? [] : ['less privacy noise']),
  ];
  return `Start a new run with ${changes.slice(0, -1).join(', ')} or ${changes.at(-1)}`;
}
