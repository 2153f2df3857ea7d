import { dueStepOf } from '../../coordinator/due.ts';
import { keepsSecond, OUTER_OPTIMIZERS } from '../../outer/outer-optimizer.ts';
import { type OuterSettings, sendsWhole, sparseCodecOf } from '../../outer/settings.ts';
import { epsilonOf } from '../../privacy/differential/accountant.ts';
import { isEndless } from '../../protocol/run-file/endless.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { MAX_COMPLETE_SITES, MAX_SUM_SITES } from '../../protocol/secure-sum.ts';
import { HelioError } from '../../util/errors.ts';
import { butterflyRules } from './butterfly-checks.ts';
import { examplePrivacyRules } from './example-privacy.ts';
import { personalRules, scaffoldRules } from './federated-checks.ts';
import { sharedMomentumRules, slowMomentumRules } from './momentum-checks.ts';
import type { Rule } from './rule.ts';
import { samplingRules } from './sampling-checks.ts';

/** Checks of outer settings: contradictions are refused, surprises reported. None is changed silently. */

/** @throws HelioError HELIO-1001 naming the first contradiction */
export function checkOuter(job: Job): void {
  const { outer, inner, islands } = job;
  const {
    quorum,
    pull,
    overlapSteps,
    innerSteps,
    fragments,
    localShare,
    carryOver,
    oneStepDelay,
    maxStaleness,
    exactOverlap,
  } = outer;
  const sparse = sparseCodecOf(outer);
  const rules: readonly Rule[] = [
    {
      broken: quorum !== 'all' && quorum > islands,
      what: `outer.quorum ${quorum} is more than the ${islands} islands of the run.`,
      remedy: `Choose at most ${islands}, or all.`,
    },
    {
      broken: overlapSteps >= innerSteps,
      what: `outer.overlapSteps ${overlapSteps} is no less than outer.innerSteps ${innerSteps}: merges would overtake each other.`,
      remedy: `Choose at most ${innerSteps - 1}.`,
    },
    {
      broken: fragments > innerSteps,
      what: `outer.fragments ${fragments} is more than outer.innerSteps ${innerSteps}: two would be due in one step.`,
      remedy: `Choose at most ${innerSteps} fragments, or more inner steps.`,
    },
    {
      broken: localShare > 0 && overlapSteps === 0 && !exactOverlap,
      what: `outer.localShare ${localShare} mixes in what an island trained during a merge, and outer.overlapSteps is 0.`,
      remedy: 'Set outer.overlapSteps, or outer.localShare to 0.',
    },
    {
      broken: oneStepDelay && localShare > 0,
      what: `outer.localShare ${localShare} mixes on arrival, and with outer.oneStepDelay nothing is taken on arrival.`,
      remedy: 'Set outer.localShare to 0, or outer.oneStepDelay to false.',
    },
    {
      broken: carryOver && localShare > 0,
      what: `outer.carryOver keeps all that an island trained during a merge, and outer.localShare ${localShare} a share of it.`,
      remedy: 'Set outer.localShare to 0, or outer.carryOver to false.',
    },
    {
      broken: carryOver && oneStepDelay,
      what: 'outer.carryOver is about what is taken on arrival, and with outer.oneStepDelay nothing is.',
      remedy: 'Choose one of them.',
    },
    {
      broken: exactOverlap && oneStepDelay,
      what: 'outer.exactOverlap says when what was merged is written, and outer.oneStepDelay that it is with the next contribution.',
      remedy: 'Choose one of them.',
    },
    {
      broken: exactOverlap && pull === 'due',
      what: 'outer.exactOverlap is a timetable for islands that train side by side, and outer.pull due is for islands one by one.',
      remedy: 'Choose one of them.',
    },
    {
      broken: oneStepDelay && maxStaleness === 0,
      what: 'outer.oneStepDelay makes contributions whose base is one merge behind, and outer.maxStaleness 0 leaves those out.',
      remedy: 'Set outer.maxStaleness to 1.',
    },
    {
      broken: oneStepDelay && pull === 'due',
      what: 'outer.oneStepDelay is for rounds together, and outer.pull due is for islands one by one.',
      remedy: 'Choose one of them.',
    },
    {
      broken: outer.momentumPeriod > 1 && outer.optimizer !== 'delayed-nesterov',
      what: `outer.momentumPeriod ${outer.momentumPeriod} is delayed Nesterov's, and outer.optimizer is ${outer.optimizer}.`,
      remedy: 'Set outer.optimizer to delayed-nesterov, or leave outer.momentumPeriod out.',
    },
    {
      broken: outer.averaging === 'heloco' && (outer.optimizer === 'adam' || outer.optimizer === 'yogi'),
      what: `outer.averaging heloco compares updates with a momentum that adds them up, and outer.optimizer ${outer.optimizer} keeps none.`,
      remedy: 'Set outer.optimizer to nesterov, or leave outer.averaging out.',
    },
    {
      broken: outer.strategy === 'muloco' && inner.optimizer !== 'muon',
      what: `outer.strategy muloco has Muon inside, and inner.optimizer is ${inner.optimizer}.`,
      remedy: 'Leave inner.optimizer out, or choose outer.strategy diloco.',
    },
    {
      broken: outer.errorFeedback === false && sparse !== undefined,
      what: `The codec ${sparse} holds most of an update back for later, and with outer.errorFeedback false that is never sent.`,
      remedy: 'Leave outer.errorFeedback out, or choose a codec that keeps every number, such as int2.',
    },
    ...butterflyRules(job),
    ...samplingRules(job),
    ...secureRules(job),
    ...privacyRules(job),
    ...examplePrivacyRules(job),
    ...scaffoldRules(job),
    ...personalRules(job),
    ...slowMomentumRules(job),
    ...sharedMomentumRules(job),
  ];
  const broken = rules.find((rule) => rule.broken);
  if (broken !== undefined) throw new HelioError('HELIO-1001', broken.what, broken.remedy);
}

/** How many times as much as another an island may count where their updates hide one another (`island/secure-site.ts`). */
const MOST_APART = 8;

const weightsApart = (siteWeights: OuterSettings['siteWeights'] = {}): number => {
  const weights = [1, ...Object.values(siteWeights)];
  return Math.max(...weights) / Math.min(...weights);
};

/** What cannot go together with secure aggregation, as the coordinator would have to see single updates for it. */
function secureRules({ outer, model, islands }: Job): readonly Rule[] {
  const { secureAggregation, averaging, upCodec, pull, fragments, maxStaleness, sampling, siteWeights } = outer;
  if (secureAggregation === undefined) return [];
  const { minSites, committee } = secureAggregation;
  const most = committee === 'all' ? MAX_COMPLETE_SITES : MAX_SUM_SITES;
  return [
    {
      broken: averaging !== 'mean',
      what: `outer.averaging ${averaging} compares the updates of single islands, and with outer.secureAggregation nobody sees them.`,
      remedy: 'Leave outer.averaging out: under masks only a weighted mean can be made.',
    },
    {
      broken: upCodec !== 'f32',
      what: `outer.upCodec ${upCodec} has a scale for each island's numbers, and with outer.secureAggregation they are added up as they are.`,
      remedy: 'Leave outer.upCodec out. outer.downCodec may be any.',
    },
    {
      broken: pull === 'due',
      what: 'outer.pull due merges islands one by one, and outer.secureAggregation is to hide single ones.',
      remedy: 'Choose a strategy with rounds, such as fedavg or diloco.',
    },
    {
      broken: fragments > 1 || maxStaleness > 0,
      what: `outer.secureAggregation is for islands that train from the same model, and with outer.${fragments > 1 ? `fragments ${fragments}` : `maxStaleness ${maxStaleness}`} they do not: a host could single one out.`,
      remedy: 'Choose a strategy with rounds of the whole model, such as fedavg or diloco.',
    },
    {
      broken: islands < minSites || (sampling === undefined && islands > most),
      what: `outer.secureAggregation${committee === 'all' ? ' with committee all' : ''} is for ${minSites} to ${most} islands, and there are ${islands}.`,
      remedy:
        islands < minSites
          ? `Invite more: set islands to at least ${minSites}.`
          : islands <= MAX_SUM_SITES
            ? 'Leave outer.secureAggregation.committee out: then some of them hold shares, and all watch what is opened.'
            : 'Let some of them train each round: outer.sampling.',
    },
    {
      broken: weightsApart(siteWeights) > MOST_APART && sampling?.by !== 'weight',
      what: `outer.siteWeights are up to ${Number(weightsApart(siteWeights).toPrecision(3))} times apart, and beside those that count for little, outer.secureAggregation hides nobody.`,
      remedy: `Choose weights that are ${MOST_APART} times apart at most; who is not named has 1.`,
    },
    {
      broken: model.architecture === 'external' && model.tokensPerStep === undefined,
      what: 'outer.secureAggregation has to know how much an island can weigh, and model.tokensPerStep is missing.',
      remedy: 'Say how many tokens or examples a step has at most.',
    },
  ];
}

function privacyRules({ outer }: Job): readonly Rule[] {
  const { secureAggregation, differentialPrivacy, siteWeights, sampling } = outer;
  if (differentialPrivacy === undefined) return [];
  const { epsilon, noise } = differentialPrivacy;
  return [
    {
      broken: secureAggregation === undefined,
      what: 'outer.differentialPrivacy has each island add a part of the noise, which hides nothing but their sum.',
      remedy: 'Add outer.secureAggregation: {}.',
    },
    {
      broken: siteWeights !== undefined && sampling?.by !== 'weight',
      what: 'With outer.differentialPrivacy all islands count alike, and outer.siteWeights would change nothing.',
      remedy: 'Leave outer.siteWeights out, or pick islands by them: outer.sampling.by weight.',
    },
    {
      broken: epsilonOf(differentialPrivacy, 1) > epsilon,
      what: `outer.differentialPrivacy.noise ${noise} spends ε ${epsilonOf(differentialPrivacy, 1).toFixed(2)} with the first merge, and epsilon is ${epsilon}.`,
      remedy: 'Leave noise out: it then fits to epsilon and the length of the run.',
    },
  ];
}

/**
 * What a run that has begun cannot change: its islands, its merges and what its optimizer remembers are cut so, and kept so.
 *
 * @param before as of its last session; of an earlier version some may be missing
 * @throws HelioError HELIO-1001
 */
export function checkContinued(before: Partial<OuterSettings>, now: OuterSettings): void {
  // Of one whose code is gone nobody knows what it kept.
  const mayKeep = (name: string): boolean => !OUTER_OPTIMIZERS.names.includes(name) || keepsSecond(name);
  const second = (name: string): string | false => mayKeep(name) && name.replace(/^yogi$/, 'adam');
  const changed = (['fragments', 'fragmentation', 'optimizer', 'shareMomentumEvery'] as const).find((key) => {
    const was = before[key];
    if (key === 'shareMomentumEvery') return (was === undefined) !== (now[key] === undefined);
    if (was === undefined || was === now[key]) return false;
    if (key === 'fragmentation') return now.fragments > 1;
    // A sum of differences is no second moment: of one optimizer it is taken for the other's.
    const [old, own] = [second(before.optimizer ?? now.optimizer), second(now.optimizer)];
    return key === 'fragments' || (old !== false && own !== false && old !== own);
  });
  if (changed === undefined) return requireSamePrivacy(before, now);
  throw new HelioError(
    'HELIO-1001',
    `outer.${changed} is ${now[changed] ?? 'left out'}, and this run was begun with ${before[changed] ?? 'none'}.`,
    `${before[changed] === undefined ? 'Leave it out' : `Set it back to ${before[changed]}`} in its run.yaml, or start another run. Nothing was changed.`,
  );
}

/** What was said of each island is counted in sums of one noise: with another, or others in them, ε would not be what it is said to be. */
function requireSamePrivacy(before: Partial<OuterSettings>, now: OuterSettings): void {
  const [old, own] = [before.differentialPrivacy, now.differentialPrivacy];
  if (old === undefined) return;
  const key = (['noise', 'delta'] as const).find((each) => own !== undefined && old[each] !== own[each]);
  const isSampled = (before.sampling === undefined) !== (now.sampling === undefined);
  if (own !== undefined && key === undefined && !isSampled) return;
  const [what, was] =
    own === undefined
      ? ['differentialPrivacy is left out', 'it']
      : key === undefined
        ? [`sampling is ${now.sampling === undefined ? 'left out' : 'new'}`, 'differential privacy']
        : [`differentialPrivacy.${key} is ${own[key]}`, String(old[key])];
  throw new HelioError(
    'HELIO-1001',
    `outer.${what}, and this run was begun with ${was}: its ε could not be counted any more.`,
    'Set it back in its run.yaml, or start another run. Nothing was changed.',
  );
}

/** What the settings make of a run that its owner may not expect, a sentence each. */
export function outerNotices({ outer, inner, model, islands, stop }: Job): readonly string[] {
  const { strategy, innerSteps, fragments, averaging, faultyShare, momentum } = outer;
  const { steps } = stop;
  const hasMomentum = outer.optimizer !== 'adam' && outer.optimizer !== 'yogi';
  const sparse = sparseCodecOf(outer);
  const when = (condition: boolean, sentence: string): readonly string[] => (condition ? [sentence] : []);
  const dueSteps = Array.from({ length: fragments }, (_, p) => dueStepOf(outer, p));
  const faulty = Math.ceil(faultyShare * islands);
  return [
    ...when(
      outer.secureAggregation !== undefined,
      'outer.secureAggregation hides updates from everybody: nobody can see either when an island that lies spoils a merge. Invite only islands that you trust.',
    ),
    ...when(
      model.personal !== undefined,
      'model.personal: each island trains a last layer of its own, and the model that this run leaves here has none that was trained. Losses are those of the islands’ own models.',
    ),
    ...when(
      innerSteps > steps,
      `outer.innerSteps ${innerSteps} is more than stop.steps ${steps}: the islands are merged once, at the last step.`,
    ),
    ...when(
      !isEndless(steps) && innerSteps < steps && steps % innerSteps !== 0,
      `stop.steps ${steps} is no multiple of outer.innerSteps ${innerSteps}: the last round has only ${steps % innerSteps} steps.`,
    ),
    ...when(
      innerSteps % fragments !== 0,
      `outer.innerSteps ${innerSteps} is no multiple of outer.fragments ${fragments}: fragments are due at steps ${dueSteps.join(', ')} of a round.`,
    ),
    ...when(
      outer.downCodec !== 'f32' && sendsWhole(outer),
      `outer.downCodec ${outer.downCodec} carries differences, and with outer.${outer.pull === 'due' ? 'pull due' : 'sampling'} an island misses merges: merged fragments come back whole, in f32.`,
    ),
    ...when(
      averaging.endsWith('krum') && islands <= 2 * faulty + 2,
      `outer.averaging ${averaging} promises to survive ${faulty} of more than ${2 * faulty + 2} islands, and there are ${islands}: here it is a heuristic.`,
    ),
    ...when(
      inner.optimizer === 'muon' && hasMomentum && momentum >= 0.9,
      `outer.momentum ${momentum} is the papers', who have AdamW inside; with Muon inside it overshoots. Say inner.optimizer adamw, or an outer.momentum of 0.7 at most.`,
    ),
    ...when(
      strategy === 'auto' && sparse !== undefined && momentum > 0.3,
      `outer.momentum ${momentum} runs on without what ${sparse} holds back, and such runs may diverge: left out, it is 0 beside that codec.`,
    ),
  ];
}
