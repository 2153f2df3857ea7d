import { keepsSecond, OUTER_OPTIMIZERS } from '../../../exchange/outer/outer-optimizer.ts';
import { type OuterSettings, sendsWhole, sparseCodecOf } from '../../../exchange/outer/settings.ts';
import { mayDifferInCodec } from '../../../exchange/outer/up-codecs.ts';
import { epsilonOf } from '../../../exchange/privacy/differential/accountant.ts';
import { isEndless } from '../../../exchange/protocol/run-file/endless.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../../util/errors.ts';
import { dueStepOf } from '../../core/schedule/schedule.ts';
import { samplingLimits, secureRules } from '../site-limits.ts';
import { checkCombinations } from './combination-checks.ts';
import { personalRequirements, scaffoldRequirements } from './federated-checks.ts';
import { enforce, type Rule } from './rule.ts';
import { stabilityNotices } from './stability-checks.ts';

/**
 * Checks the values of the `outer` settings. Invalid values are errors and surprises are notices. Nothing is changed
 * silently. Features that exclude each other are listed in `src/exchange/combinations`.
 */

/** Slow and shared momentum extend Muon. */
export function muonRequirements({ inner, outer }: Job): readonly Rule[] {
  const settings = { 'inner.slowMomentum': inner.slowMomentum, 'outer.shareMomentumEvery': outer.shareMomentumEvery };
  return [
    ...Object.entries(settings).map(([setting, value]) => ({
      broken: value !== undefined && inner.optimizer !== 'muon',
      keys: [setting],
      what: `${setting} configures Muon's momentum, but inner.optimizer is ${inner.optimizer}.`,
      remedy: `Set inner.optimizer to muon, or remove ${setting}.`,
    })),
    {
      broken: outer.shareMomentumEvery !== undefined && outer.fragments === 1_000,
      keys: ['outer.shareMomentumEvery', 'outer.fragments'],
      what: 'outer.shareMomentumEvery needs one extra fragment, but outer.fragments 1000 is already the maximum.',
      remedy: 'Choose fewer fragments.',
    },
  ];
}

/** @throws HelioError HELIO-1001 for the first pair of features that is refused, or the first invalid value */
export function checkOuter(job: Job): void {
  checkCombinations(job);
  const { outer, inner, islands } = job;
  const { quorum, overlapSteps, innerSteps, fragments, localShare, oneStepDelay, maxStaleness, exactOverlap } = outer;
  const sparse = sparseCodecOf(outer);
  const isNewModel = ['llama', 'gpt2'].includes(job.model.architecture) && job.model.base === undefined;
  const rules: readonly Rule[] = [
    {
      broken: outer.gainExponent !== undefined && !(isNewModel && outer.adaptiveRates !== undefined),
      keys: ['outer.gainExponent'],
      what: 'outer.gainExponent belongs to the default outer step of a new language model with Muon, which this run does not use.',
      remedy: 'Remove it, and set outer.learningRate and outer.momentum instead.',
    },
    {
      broken: quorum !== 'all' && quorum > islands,
      keys: ['outer.quorum'],
      what: `outer.quorum ${quorum} is more than the ${islands} islands of the run.`,
      remedy: `Choose at most ${islands}, or all.`,
    },
    {
      broken: overlapSteps >= innerSteps,
      keys: ['outer.overlapSteps', 'outer.innerSteps'],
      what: `outer.overlapSteps ${overlapSteps} must be less than outer.innerSteps ${innerSteps}, or merges would overtake each other.`,
      remedy: `Choose at most ${innerSteps - 1}.`,
    },
    {
      broken: fragments > innerSteps,
      keys: ['outer.fragments', 'outer.innerSteps'],
      what: `outer.fragments ${fragments} is more than outer.innerSteps ${innerSteps}: two would be due in one step.`,
      remedy: `Choose at most ${innerSteps} fragments, or more inner steps.`,
    },
    {
      broken: localShare > 0 && overlapSteps === 0 && !exactOverlap,
      keys: ['outer.mixingAlpha', 'outer.overlapSteps'],
      what: `outer.mixingAlpha ${localShare} mixes in what an island trained during a merge, but outer.overlapSteps is 0.`,
      remedy: 'Set outer.overlapSteps, or outer.mixingAlpha to 0.',
    },
    {
      broken: oneStepDelay && maxStaleness === 0,
      keys: ['outer.oneStepDelay', 'outer.maxStaleness'],
      what: 'outer.oneStepDelay produces updates that are one merge stale, but outer.maxStaleness 0 excludes them.',
      remedy: 'Set outer.maxStaleness to 1.',
    },
    {
      broken: outer.momentumPeriod > 1 && outer.optimizer !== 'delayed-nesterov',
      keys: ['outer.momentumPeriod', 'outer.optimizer'],
      what: `outer.momentumPeriod ${outer.momentumPeriod} applies only to delayed-nesterov, but outer.optimizer is ${outer.optimizer}.`,
      remedy: 'Set outer.optimizer to delayed-nesterov, or remove outer.momentumPeriod.',
    },
    {
      broken: outer.averaging === 'heloco' && (outer.optimizer === 'adam' || outer.optimizer === 'yogi'),
      keys: ['outer.averaging', 'outer.optimizer'],
      what: `outer.averaging heloco compares updates with a momentum buffer that sums them, but outer.optimizer ${outer.optimizer} has none.`,
      remedy: 'Set outer.optimizer to nesterov, or remove outer.averaging.',
    },
    {
      broken: outer.strategy === 'muloco' && inner.optimizer !== 'muon',
      keys: ['outer.strategy', 'inner.optimizer'],
      what: `outer.strategy muloco uses Muon as its inner optimizer, but inner.optimizer is ${inner.optimizer}.`,
      remedy: 'Remove inner.optimizer, or choose outer.strategy diloco.',
    },
    {
      broken: outer.errorFeedback === false && sparse !== undefined,
      keys: ['outer.errorFeedback'],
      what: `The codec ${sparse} holds most of an update back for later, but with outer.errorFeedback false that part is never sent.`,
      remedy: 'Remove outer.errorFeedback, or choose a dense codec such as int2.',
    },
    {
      broken: outer.fastLinkCodec !== undefined && !mayDifferInCodec(outer),
      keys: ['outer.fastLinkCodec'],
      what: 'outer.fastLinkCodec gives some islands another codec, but a fixed schedule, secure aggregation, client sampling and robust averaging need the same one for all.',
      remedy: 'Remove outer.fastLinkCodec, and set outer.upCodec instead.',
    },
    ...samplingLimits(job),
    ...secureRules(job),
    ...privacyRules(job),
    ...scaffoldRequirements(job),
    ...personalRequirements(job),
    ...muonRequirements(job),
  ];
  enforce(rules);
}

function privacyRules({ outer }: Job): readonly Rule[] {
  const { secureAggregation, differentialPrivacy } = outer;
  if (differentialPrivacy === undefined) return [];
  const { epsilon, noise } = differentialPrivacy;
  return [
    {
      broken: secureAggregation === undefined,
      keys: ['outer.differentialPrivacy'],
      what: 'With outer.differentialPrivacy each island adds only a share of the noise, which protects the sum but not individual updates.',
      remedy: 'Add outer.secureAggregation: {}.',
    },
    {
      broken: epsilonOf(differentialPrivacy, 1) > epsilon,
      keys: ['outer.differentialPrivacy.noiseMultiplier'],
      what: `outer.differentialPrivacy.noiseMultiplier ${noise} spends ε ${epsilonOf(differentialPrivacy, 1).toFixed(2)} in the first merge, but epsilon is ${epsilon}.`,
      remedy: 'Remove noiseMultiplier, so that it is calibrated to epsilon and the length of the run.',
    },
  ];
}

/**
 * Rejects changes on resume to settings that determine the layout of the stored fragments and optimizer state.
 * @param before the settings of the last session; earlier versions may lack some
 * @throws HelioError HELIO-1001
 */
export function checkResumedSettings(before: Partial<OuterSettings>, now: OuterSettings): void {
  // An outer optimizer that is no longer registered may have stored a second state buffer, like Adam's second moment.
  const mayKeep = (name: string): boolean => !OUTER_OPTIMIZERS.names.includes(name) || keepsSecond(name);
  const second = (name: string): string | false => mayKeep(name) && name.replace(/^yogi$/, 'adam');
  const changed = (['fragments', 'fragmentation', 'optimizer', 'shareMomentumEvery'] as const).find((key) => {
    const was = before[key];
    if (key === 'shareMomentumEvery') return (was === undefined) !== (now[key] === undefined);
    if (was === undefined || was === now[key]) return false;
    if (key === 'fragmentation') return now.fragments > 1;
    // The second buffer means different things to different optimizers and must not be reinterpreted.
    const [old, own] = [second(before.optimizer ?? now.optimizer), second(now.optimizer)];
    return key === 'fragments' || (old !== false && own !== false && old !== own);
  });
  if (changed === undefined) return requireSamePrivacy(before, now);
  throw new HelioError(
    'HELIO-1001',
    `outer.${changed} is ${now[changed] ?? 'not set'}, but this run was started with ${before[changed] ?? 'none'}.`,
    `${before[changed] === undefined ? 'Remove it' : `Set it back to ${before[changed]}`} in its run.yaml, or start another run. Nothing was changed.`,
  );
}

/** The privacy accountant assumes the same noise and sampling in every sum. A change would make ε wrong. */
function requireSamePrivacy(before: Partial<OuterSettings>, now: OuterSettings): void {
  const [old, own] = [before.differentialPrivacy, now.differentialPrivacy];
  if (old === undefined) return;
  const key = (['noise', 'delta'] as const).find((each) => own !== undefined && old[each] !== own[each]);
  const isSampled = (before.sampling === undefined) !== (now.sampling === undefined);
  if (own !== undefined && key === undefined && !isSampled) return;
  const [what, was] =
    own === undefined
      ? ['differentialPrivacy is not set', 'it']
      : key === undefined
        ? [`sampling is ${now.sampling === undefined ? 'not set' : 'new'}`, 'differential privacy']
        : [`differentialPrivacy.${key === 'noise' ? 'noiseMultiplier' : key} is ${own[key]}`, String(old[key])];
  throw new HelioError(
    'HELIO-1001',
    `outer.${what}, but this run was started with ${was}: its ε could no longer be accounted for.`,
    'Set it back in its run.yaml, or start another run. Nothing was changed.',
  );
}

/** Notices about effects of the settings that the user may not expect. */
export function outerNotices(job: Job): readonly string[] {
  const { outer, inner, model, islands, stop } = job;
  const { strategy, innerSteps, fragments, averaging, faultyShare, momentum } = outer;
  const { steps } = stop;
  const hasMomentum = outer.optimizer !== 'adam' && outer.optimizer !== 'yogi';
  const sparse = sparseCodecOf(outer);
  const when = (condition: boolean, sentence: string): readonly string[] => (condition ? [sentence] : []);
  const dueSteps = Array.from({ length: fragments }, (_, p) => dueStepOf(outer, p));
  const faulty = Math.ceil(faultyShare * islands);
  return [
    ...stabilityNotices(job),
    ...when(
      outer.secureAggregation !== undefined,
      'outer.secureAggregation hides individual updates, so a malicious island can corrupt a merge undetected. Invite only islands that you trust.',
    ),
    ...when(
      model.personal !== undefined,
      'model.personal: each island trains its own last layer, so the last layer of the model saved here is untrained. Losses are those of the islands’ own models.',
    ),
    ...when(
      innerSteps > steps,
      `outer.innerSteps ${innerSteps} is more than stop.steps ${steps}: the islands are merged once, at the last step.`,
    ),
    ...when(
      // A fine-tune's steps follow from its data, so its default rounds rarely divide them. Measured rounds vary.
      !(model.base !== undefined && strategy === 'auto') &&
        outer.schedule !== 'measured' &&
        !isEndless(steps) &&
        innerSteps < steps &&
        steps % innerSteps !== 0,
      `stop.steps ${steps} is not a multiple of outer.innerSteps ${innerSteps}: the last round has only ${steps % innerSteps} steps.`,
    ),
    ...when(
      innerSteps % fragments !== 0,
      `outer.innerSteps ${innerSteps} is not a multiple of outer.fragments ${fragments}: fragments are due at steps ${dueSteps.join(', ')} of a round.`,
    ),
    ...when(
      outer.downCodec !== 'f32' && sendsWhole(outer),
      `outer.downCodec ${outer.downCodec} encodes differences, but with outer.${outer.pull === 'due' ? 'pull due' : 'sampling'} islands skip merges: merged fragments are sent in full, in f32.`,
    ),
    ...when(
      averaging.endsWith('krum') && islands <= 2 * faulty + 2,
      `outer.averaging ${averaging} needs more than ${2 * faulty + 2} islands to tolerate ${faulty} malicious, but there are ${islands}: here it is a heuristic.`,
    ),
    ...when(
      inner.optimizer === 'muon' && hasMomentum && momentum >= 0.9,
      `outer.momentum ${momentum} comes from papers that use AdamW as the inner optimizer, and overshoots with Muon. Set inner.optimizer to adamw, or outer.momentum to at most 0.7.`,
    ),
    ...when(
      strategy === 'auto' && sparse !== undefined && momentum > 0.3,
      `outer.momentum ${momentum} keeps pushing while ${sparse} holds back part of each update, so the run may diverge. The default with that codec is 0.`,
    ),
  ];
}
