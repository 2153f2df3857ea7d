import { allIslands } from '../membership/roster.ts';
import { lowerMedian, upperMedian } from '../schedule/timing.ts';
import type { RunState } from '../state.ts';
import type { Transition } from '../transition.ts';
import { MAX_LOSS } from '../validation/evaluation-answers.ts';
import type { Evaluation } from '../validation/evaluation-state.ts';
import { hasProven, loneNewcomers, suspectsAt } from './blame.ts';
import { FALSE_FACTOR, withdrawResults } from './confirmation.ts';
import type { ValidatedModel } from './divergence-state.ts';
import { isRestored } from './rollback.ts';
import { isRuinous, OVERFIT_FACTOR } from './spikes.ts';
import {
  blamesIslands,
  changeConduct,
  changeWatch,
  conductOf,
  isProven,
  trainingLossOf,
  watchOf,
} from './suspension.ts';

/**
 * The sites of a federation validate on their own data, so an open run compares a site's loss only with that site's loss
 * on other weights. It keeps a chain-linked index: a site that measures the best model is *linked* by the ratio of its
 * loss to that model's index, and its later losses, divided by that scale, are its votes. `divergence.ts` judges the
 * index as it would a loss on shared data, whichever sites answer.
 */

/** The index follows the mean loss of the sites within this factor of their median vote, which one site cannot lower. */
const MEAN_FACTOR = 1.05;
/** A site finds a model worse beyond this factor. */
const WORSE_FACTOR = 1.01;
/** Noise explains no rise by this factor. */
const HARM_FACTOR = 1.1;
/** A site gains from a model below this share of its loss. */
const GAIN_SHARE = 0.95;
/** A smaller rise of a site's loss may be that of a few examples, however large its factor. */
export const MIN_RISE = 0.1;
const MIN_LOSS = 1e-9;

/** Under site-level differential privacy, the state holds no site's loss. */
export const comparesSites = ({ settings: { open, evaluation, outer } }: Transition): boolean =>
  open !== undefined && evaluation.own === true && outer.differentialPrivacy === undefined;

/** The divisor that puts a site's losses on the index; undefined if it is not linked. */
export const scaleOf = (tx: Transition, site: string): number | undefined => conductOf(tx.islandOf(site)).link?.scale;

/** What the evaluators of a validation say about a model. */
export interface Tally {
  /** The loss that no single evaluator can raise, and the one that none can lower. */
  readonly loss: number;
  readonly medianLoss: number;
  readonly voters: readonly string[];
  /** The model to compare with: the best, or the one before it if the best rests on a site that is contradicted. */
  readonly standard: ValidatedModel | undefined;
  /** The only site on whose word the model would become the best. */
  readonly witness?: string | undefined;
  /** Whether the votes may make the model the best, and clear the islands that have trained it. */
  readonly canVouch: boolean;
  /** A site gains from the model, so the others' losses show a moved optimum, and no damage. */
  readonly isTradeOff?: boolean;
  /** The model becomes the best whatever its index, because the sites' common optimum has moved. */
  readonly supersedes?: boolean;
  /** Each site that has answered finds the model worse than `standard`, as far as its own results show. */
  readonly isWorseForAll?: boolean;
}

function siteResults({ parts, overflowed = [] }: Evaluation) {
  const scored = parts.flatMap(({ answers }) => answers).filter(({ tokens }) => tokens > 0);
  return [
    ...scored.map(({ island, lossSum, tokens }) => ({ island, tokens, loss: Math.max(MIN_LOSS, lossSum / tokens) })),
    ...overflowed.map((island) => ({ island, tokens: 0, loss: MAX_LOSS })),
  ];
}

/** Limits the state of a run with very many sites. */
const MAX_SITE_LOSSES = 32;

export const siteLossesOf = (evaluation: Evaluation): NonNullable<ValidatedModel['siteLosses']> =>
  siteResults(evaluation)
    .slice(0, MAX_SITE_LOSSES)
    .map(({ island, loss }) => [island, loss]);

/**
 * Whether a model makes an earlier one obsolete: half of that one's sites find it as good, or as many others have taken
 * their place. The index cannot tell, because one site with a high loss can outweigh all others.
 */
export function outdates({ siteLosses = [] }: ValidatedModel, { siteLosses: earlier = [] }: ValidatedModel): boolean {
  const losses = new Map(siteLosses);
  if (!earlier.some(([site]) => losses.has(site))) return losses.size >= earlier.length;
  const content = earlier.filter(([site, loss]) => (losses.get(site) ?? MAX_LOSS) <= loss);
  return 2 * content.length >= earlier.length;
}

/**
 * Notes the sites' results, and returns the votes of those that have an earlier one. Without a link, a site takes its
 * lowest loss for that of the best model.
 */
function castVotes(tx: Transition, results: ReturnType<typeof siteResults>) {
  const { best } = watchOf(tx);
  const isStart = best?.isIndexed !== true;
  const start = lowerMedian(results.map(({ loss }) => loss));
  return results.flatMap(({ island, tokens, loss }) => {
    const { link, lastLoss = 0, minLoss = loss >= MAX_LOSS ? 1 : undefined } = conductOf(tx.islandOf(island));
    if (loss < MAX_LOSS) changeConduct(tx, island, { lastLoss: loss, minLoss: Math.min(loss, minLoss ?? loss) });
    if (!isStart) noteSinceBest(tx, island, loss, best);
    const scale = isStart ? loss / start : (link?.scale ?? (minLoss && minLoss / best.medianLoss));
    if (!scale) return [];
    const vote = loss >= MAX_LOSS ? MAX_LOSS : isStart ? start : Math.min(MAX_LOSS, loss / scale);
    const isCredible = !isStart && (trainingLossOf(tx.islandOf(island)) ?? 0) < FALSE_FACTOR * loss;
    const gains = isCredible && loss < GAIN_SHARE * (link ? scale * best.medianLoss : lastLoss);
    return [{ island, weight: tokens * scale, scale, vote, link, isLinked: isStart || link !== undefined, gains }];
  });
}

/** @returns undefined if no site has an earlier result */
export function tallySites(tx: Transition, evaluation: Evaluation, lastIndex = MAX_LOSS): Tally | undefined {
  const { first, best, confirmed = first } = watchOf(tx);
  const results = siteResults(evaluation);
  const all = castVotes(tx, results);
  if (all.length === 0) return undefined;
  const linked = all.filter(({ isLinked }) => isLinked);
  const jury = linked.length > 0 ? linked : all;
  const median = (best === undefined ? lowerMedian : upperMedian)(jury.map(({ vote }) => vote));
  const total = jury.reduce((sum, { weight }) => sum + weight, 0);
  const mean = total === 0 ? median : jury.reduce((sum, { weight, vote }) => sum + weight * vote, 0) / total;

  // One site's best model is no standard for a site that has not measured it, unless the first finds this model worse.
  const isBacked = linked.some(({ island, vote }) => island === best?.witness && vote > WORSE_FACTOR * best.medianLoss);
  // A newcomer that has trained alone may measure its own damage.
  const lone = loneNewcomers(tx);
  const isDisputed =
    best?.witness !== undefined &&
    linked.some(({ island, link }) => link?.merges !== best.merges && !lone.includes(island));
  const standard = isDisputed && !isBacked ? (confirmed ?? best) : best;
  const lowest = standard?.medianLoss ?? median;

  const mayTrade = linked.length > 0 && all.length > 1 && Math.max(mean, median / 2) < (first?.medianLoss ?? 0);
  const gainers = mayTrade ? all.filter(({ gains }) => gains) : [];
  // While a model recovers from damage, every site gains, so the others must have lost in the same time.
  const hasNewGainer = gainers.some(({ link }) => !link) && mean > WORSE_FACTOR * Math.max(lastIndex, lowest);
  const isTradeOff = hasNewGainer || (linked.length > 1 && gainers.some(({ link }) => link?.merges === best!.merges));

  // Sites without a link have seen no sound model, and so only have a say as a majority.
  const voters = 2 * linked.length < all.length ? all : linked;
  const votes = voters.map(({ vote, scale }) => (scale * (vote - lowest) > MIN_RISE ? vote : Math.min(vote, lowest)));
  const { island } = jury[0]!;
  return {
    loss: lowerMedian(votes),
    medianLoss: isTradeOff ? mean : Math.min(MEAN_FACTOR * median, Math.max(median / MEAN_FACTOR, mean)),
    voters: voters.map((each) => each.island),
    standard,
    witness: blamesIslands(tx) && !hasNewGainer && linked.length < 2 ? island : undefined,
    canVouch: hasNewGainer || jury.length > 1 || (linked.length === 1 && (isProven(tx, island) || !hasProven(tx))),
    isTradeOff,
    supersedes: hasNewGainer || (isTradeOff && tx.settings.keepsBest !== true),
    isWorseForAll: !isTradeOff && standard !== undefined && isWorseForAll(tx, evaluation, standard),
  };
}

/**
 * A site that has not measured `standard` may have gained before its first result since. It agrees only if it has
 * joined after the rise, or if its loss has risen from that result, and was never lower.
 */
function isWorseForAll(tx: Transition, evaluation: Evaluation, standard: ValidatedModel): boolean {
  const { best, harmedIslands = Number.POSITIVE_INFINITY } = watchOf(tx);
  const results = siteResults(evaluation);
  const hasMeasured = (island: string): boolean => conductOf(tx.islandOf(island)).link?.merges === standard.merges;
  const agrees = ({ island, loss }: (typeof results)[number]): boolean => {
    const { link, sinceBest, joinIndex } = conductOf(tx.islandOf(island));
    if (hasMeasured(island)) return loss / link!.scale > WORSE_FACTOR * (standard.minLoss ?? standard.medianLoss);
    return joinIndex >= harmedIslands || (sinceBest?.hasGained === false && loss > WORSE_FACTOR * sinceBest.loss);
  };
  // One site's word does not cover those that have trained and left.
  const isAlone = suspectsAt(tx, evaluation.merges).every((name) => name === results[0]!.island);
  const isComplete = results.length > 1 || (isAlone && standard === best);
  return isComplete && results.some(({ island }) => hasMeasured(island)) && results.every(agrees);
}

function noteSinceBest(tx: Transition, site: string, loss: number, { merges }: ValidatedModel): void {
  const { sinceBest } = conductOf(tx.islandOf(site));
  const first = sinceBest?.merges === merges ? sinceBest : { merges, loss, hasGained: false };
  changeConduct(tx, site, { sinceBest: { ...first, hasGained: first.hasGained || WORSE_FACTOR * loss < first.loss } });
}

/** Notes a clear rise from which no site gains. A new site does not explain it. */
export function noteHarm(tx: Transition, { isWorseForAll, medianLoss, standard, voters }: Tally): void {
  const isClear = voters.length > 1 && medianLoss > HARM_FACTOR * (standard?.medianLoss ?? medianLoss);
  const { harmedIslands = isClear ? tx.state.islands.all.size : undefined } = watchOf(tx);
  changeWatch(tx, { harmedIslands: isWorseForAll === true ? harmedIslands : undefined });
}

/** Whether several sites train, and each fits its training data far better than the best model fits its validation data. */
export function allOverfit(tx: Transition, sites: readonly string[], lowest: number): boolean {
  const overfits = (site: string): boolean =>
    OVERFIT_FACTOR * (trainingLossOf(tx.islandOf(site)) ?? MAX_LOSS) < lowest * (scaleOf(tx, site) ?? 1);
  return sites.length > 1 && sites.every(overfits);
}

/**
 * Handles the validation of a best model that a rollback has restored. An accusation is void if the sites find these
 * weights ruined too. Either the only site that has vouched for them is refuted, or the sites' own scale has changed.
 * @returns whether the weights stand, so that the result only links the sites
 */
export function acceptsRestored(tx: Transition, evaluation: Evaluation, tally: Tally | undefined): boolean {
  const { best } = watchOf(tx);
  if (best === undefined || !isRestored(tx.state, evaluation.merges)) return false;
  if (tx.state.rollbacks!.at(-1)!.keptMerges > best.merges) return false;
  if (tally !== undefined && isRuinous(tx, tally.loss)) {
    changeWatch(tx, { inquiry: undefined });
    if (tally.standard !== best) return false;
  }
  linkSites(tx, evaluation);
  changeWatch(tx, { lastIndex: best.medianLoss });
  return true;
}

/** Links the sites that have measured the best model. @param isStart no earlier link is on its index */
export function linkSites(tx: Transition, evaluation: Evaluation, isStart = false): void {
  const { merges, medianLoss } = watchOf(tx).best!;
  for (const { name, conduct } of isStart ? allIslands(tx.state.islands) : [])
    if (conduct?.link !== undefined) changeConduct(tx, name, { link: undefined });
  for (const { island, loss } of siteResults(evaluation))
    if (loss < MAX_LOSS) changeConduct(tx, island, { link: { merges, scale: loss / medianLoss } });
}

/**
 * Call it when the sites find a model damaged. A best model that rests on another site's word is given up, and that site
 * becomes a suspect, unless a third has trained since and so explains the damage.
 */
export function doubtBest(tx: Transition, { standard, voters }: Tally, merges: number): void {
  const { best } = watchOf(tx);
  if (best?.witness === undefined || standard === best) return;
  if (suspectsAt(tx, merges).some((name) => name !== best.witness && !voters.includes(name))) return;
  withdrawResults(tx, best.witness, true);
  changeWatch(tx, { best: standard });
}

/** The initial model's loss on an island's data: for a site, estimated from its last result. */
export function initialLossOf(tx: Transition, island: string): number | null {
  const { first, lastIndex } = watchOf(tx);
  const { measured } = tx.islandOf(island);
  return first && lastIndex && measured ? (measured.last.loss * first.medianLoss) / lastIndex : tx.state.firstLoss;
}

/** A saved model's loss as the sites of the run's first or last validation would have measured it. */
export function lossBeside(state: RunState, model: ValidatedModel, validation: 'first' | 'last'): number {
  const { first, lastIndex } = state.divergence ?? {};
  const [loss, index] = validation === 'first' ? [first?.loss, first?.medianLoss] : [state.lastLoss, lastIndex];
  return model.isIndexed && loss && index ? (model.medianLoss * loss) / index : model.loss;
}
