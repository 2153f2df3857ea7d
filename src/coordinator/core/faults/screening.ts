import { isMomentum } from '../../../outer/shared-momentum.ts';
import { lateOf } from '../merge/late-updates.ts';
import { discardRound } from '../merge/updates.ts';
import { entriesOf, entryOf, has, keysOf, type PersistentMap, withoutEntry } from '../persistent-map.ts';
import { lowerMedian, upperMedian } from '../schedule/timing.ts';
import { type ArrivedUpdate, type Pulling, runStepOf } from '../state.ts';
import type { Transition } from '../transition.ts';
import { isSharedFault, suspectsAt, whyBenched } from './blame.ts';
import type { DivergenceWatch } from './divergence-state.ts';
import type { NormSample } from './norm-outliers.ts';
import { followsFault } from './probation.ts';
import { comparesSites, initialLossOf } from './site-losses.ts';
import {
  blamesIslands,
  changeConduct,
  changeWatch,
  conductOf,
  hidesUpdates,
  isProven,
  mayBeRenamed,
  strike,
  suspensionOf,
  trainingLossOf,
  watchOf,
} from './suspension.ts';

/**
 * Leaves out the updates of a merge that are far from the other islands' in norm, direction or training loss.
 *
 * Islands that train on assigned batches sample one distribution with one optimizer, so their updates must be alike.
 * Islands with data of their own need not be: at the optimum of a federation, an unusual site has the largest norm and
 * loss, and opposes all others. Such an update is left out only if it dwarfs the largest that the others ever sent, or
 * if a validation loss shows harm. An island that trains alone is left to validation, unless it plainly learns nothing.
 */

/** Norm limits: of the others' latest norms on assigned data, and of their largest norms without and with harm. */
const RANGES_NORM_FACTOR = 10;
const OWN_NORM_FACTOR = 30;
const HARMFUL_NORM_FACTOR = 5;
/** Earlier norms shrink with the learning rate, but no further than this, because an island's schedule may lag. */
const MIN_RATE_DECAY = 0.1;
/** An update below this share of a proven island's norm only dilutes the merge: on assigned data, and otherwise. */
const RANGES_IDLE_SHARE = 0.01;
const IDLE_SHARE = 1e-5;
/** From this share of the run's steps on, a learning rate that decays to zero explains any small norm. */
const DECAYED_SHARE = 0.99;
/**
 * Limits of a lone island's training loss, relative to the initial model's: of a newcomer on assigned data, and
 * otherwise.
 */
const LONE_LOSS_FACTORS = { assigned: 3, other: 30 };
/** A training loss above this multiple of the others' supports other evidence. */
const HIGHER_LOSS_FACTOR = 1.25;
/** Harder data explain this multiple of another site's loss. Training that inflates a norm by 1 / IDLE_SHARE exceeds it. */
const SITE_LOSS_FACTOR = 100;
/** An island has not learned its own data if its loss is above this share of the initial model's. */
const UNTRAINED_SHARE = 0.9;
/** Training harms the model if its loss is this multiple of the loss before. */
const SELF_HARM_FACTOR = 3;
/** A site's update must then also have this multiple of the others' largest norms. */
const SELF_HARM_NORM_FACTOR = 2;
/** On assigned data: the smallest distances from the range of the others' recent losses. A wide range raises them. */
const HIGH_LOSS_FACTOR = 2;
const LOW_LOSS_FACTOR = 4;
const MIN_LOSSES = 6;
const MAX_LOSSES = 32;
/** Directions say nothing unless the others' cosine is well above the error of its sample. */
const MIN_COMMON_COSINE = 0.15;
/** From this cosine on, an update that is merely unrelated to the others is far too. */
const STRONG_COSINE = 0.4;
/** Below this cosine, an update undoes another. */
const OPPOSED_COSINE = -0.5;
/** Each update is compared with this many islands at most. */
const MAX_PEERS = 16;

/** An update, or the latest one of an island that is not in this merge. */
interface Peer extends Pick<NormSample, 'island' | 'length' | 'steps'> {
  /** Its largest norm, scaled to the current learning rate. */
  readonly peak: number;
  /** The smaller of its last two norms. */
  readonly usual: number;
  readonly loss: number | undefined;
  readonly isPresent: boolean;
}

/** @returns the pull without the updates that were left out. Their islands reconnect and download the model. */
export function screenUpdates(tx: Transition, index: number, stage: Pulling): Pulling {
  if (!blamesIslands(tx)) return stage;
  const { updates, peers } = peersOf(tx, index, stage.arrived);
  // Norms and losses on a damaged model say nothing about the islands.
  const isComparable = watchOf(tx).high === undefined && !isMomentum(tx.settings.outer, index);
  const faults = new Map<string, string>();
  for (const update of isComparable ? updates : []) {
    const others = onePerMachine(
      tx,
      peers.filter(({ island }) => island !== update.island),
    );
    const isAlone = !others.some(({ isPresent }) => isPresent);
    const fault = isAlone ? loneFault(tx, update, others) : faultOf(tx, update, others, stage.arrived);
    if (fault !== undefined) faults.set(update.island, fault);
  }
  const losses = updates.flatMap(({ island, loss }) =>
    loss === undefined || faults.has(island) ? [] : [{ island, loss }],
  );
  if (!hidesUpdates(tx.settings) && runStepOf(tx.state) === 0)
    for (const { island, loss } of losses) changeConduct(tx, island, { firstTrainingLoss: loss });
  // This change also makes the server log the progress reports that a replay needs.
  changeWatch(tx, { losses: [...recentLosses(tx), ...losses.slice(0, MAX_PEERS)].slice(-MAX_LOSSES) });
  const benchReason = whyBenched(tx);
  let { asked, arrived } = stage;
  for (const [island, { round }] of entriesOf(stage.arrived)) {
    const fault = faults.get(island);
    if (fault !== undefined && !isExcused(tx, island))
      strike(tx, island, 'updates', `its update was left out, because ${fault}`);
    const reason =
      fault ?? suspensionOf(tx.state, island)?.reason ?? benchReason(island) ?? whyOpposed(tx, island, stage.arrived);
    if (reason === undefined) {
      const { strikes = 0 } = conductOf(tx.islandOf(island));
      if (strikes > 0 && index === 0) changeConduct(tx, island, { strikes: strikes - 1 });
      continue;
    }
    [asked, arrived] = [withoutEntry(asked, island), withoutEntry(arrived, island)];
    const late = lateOf(tx.state.fragments[index]!);
    if (has(late, island)) tx.fragment(index, { late: withoutEntry(late, island) });
    discardRound(tx, island, index, round, reason);
  }
  return { ...stage, asked, arrived };
}

/** An island is not at fault on a model that another may have damaged, while no validation counted or could be made. */
function isExcused(tx: Transition, island: string): boolean {
  const { unconfirmed, loneIsland } = watchOf(tx);
  if (isProven(tx, island) && (unconfirmed?.witness ?? island) !== island) return true;
  const isAlone = tx.state.islands.training.size === 1;
  return isAlone && loneIsland !== island && suspectsAt(tx, tx.state.merges).some((other) => other !== island);
}

const followsRanges = (tx: Transition, island: string): boolean => tx.islandOf(island).follows !== undefined;

/** The updates of this merge that can be judged, and the islands to compare them with. */
function peersOf(
  tx: Transition,
  index: number,
  arrived: PersistentMap<ArrivedUpdate>,
): { readonly updates: readonly Peer[]; readonly peers: readonly Peer[] } {
  const { lengths } = tx.state.fragments[index]!;
  const samples = new Map(lengths.map((sample) => [sample.island, sample]));
  const decay = rateDecayOf(tx);
  const peerOf = (island: string, length: number, steps: number, isPresent: boolean): Peer => ({
    ...{ island, length, steps, isPresent },
    peak: Math.max(length, decay * (samples.get(island)?.peak ?? 0)),
    usual: Math.min(length, samples.get(island)?.length ?? length),
    loss: isPresent ? trainingLossOf(tx.islandOf(island)) : undefined,
  });
  // A site whose privacy budget is spent counts steps, but no tokens.
  const updates = entriesOf(arrived).flatMap(([island, { length, steps, tokens }]) =>
    length === undefined || steps === 0 || (tokens === 0 && tx.settings.divergence?.isNoisy === true)
      ? []
      : [peerOf(island, length, steps, true)],
  );
  const stride = Math.ceil(updates.length / MAX_PEERS);
  const earlier = lengths
    .filter(({ island }) => !has(arrived, island))
    .toReversed()
    .map(({ island, length, steps }) => peerOf(island, length, steps, has(tx.state.islands.training, island)));
  const peers = [...updates.filter((_, i) => i % stride === 0), ...earlier]
    .filter(({ island }) => suspensionOf(tx.state, island) === undefined)
    .slice(0, MAX_PEERS);
  return { updates, peers };
}

function rateDecayOf({ settings, state }: Transition): number {
  const factors = settings.open?.rateDecay ?? [1];
  const part = Math.min(factors.length - 1, Math.floor((factors.length * runStepOf(state)) / settings.steps));
  return Math.max(MIN_RATE_DECAY, factors[part]!);
}

/** Leaves out the absent peers that may have returned as another. */
const onePerMachine = (tx: Transition, peers: readonly Peer[]): readonly Peer[] =>
  peers.filter(
    (peer) =>
      peer.isPresent ||
      !peers.some((other) => other !== peer && mayBeRenamed(tx.islandOf(other.island), tx.islandOf(peer.island))),
  );

function faultOf(
  tx: Transition,
  update: Peer,
  others: readonly Peer[],
  arrived: PersistentMap<ArrivedUpdate>,
): string | undefined {
  const alike = followsRanges(tx, update.island) ? others.filter(({ island }) => followsRanges(tx, island)) : [];
  if (!alike.some(({ isPresent }) => isPresent)) return ownDataFault(tx, update, others);
  const ratio = normRatio(update, alike, 'length');
  if (ratio > RANGES_NORM_FACTOR && isOutvoted(tx, update, alike)) return largeNorm(ratio);
  const present = alike.filter(({ isPresent }) => isPresent);
  return (
    idleFault(tx, update, present, RANGES_IDLE_SHARE) ?? lossFault(tx, update) ?? directionFault(update, alike, arrived)
  );
}

function ownDataFault(tx: Transition, update: Peer, others: readonly Peer[]): string | undefined {
  const ratio = normRatio(update, others, 'peak');
  if (ratio > OWN_NORM_FACTOR && isOutvoted(tx, update, others)) return largeNorm(ratio);
  const harm = hasHigherLoss(update, others) ? harmOf(tx, update, others) : undefined;
  if (harm === undefined) return idleFault(tx, update, others, IDLE_SHARE);
  if (ratio > HARMFUL_NORM_FACTOR) return `${largeNorm(ratio)}, and ${harm}`;
  // A site's training loss need not be on the scale of its validation loss.
  if (tx.settings.evaluation.own === true && ratio < SELF_HARM_NORM_FACTOR) return undefined;
  const firstLoss = initialLossOf(tx, update.island);
  const isNew = !isProven(tx, update.island) && others.some(({ island }) => isProven(tx, island));
  if (firstLoss === null || update.loss! <= (isNew ? UNTRAINED_SHARE : SELF_HARM_FACTOR) * firstLoss) return undefined;
  return `its training loss of ${lossText(update.loss!)} is no better than the initial model's, and ${harm}`;
}

function loneFault(tx: Transition, update: Peer, others: readonly Peer[]): string | undefined {
  const { island, loss = 0 } = update;
  const { firstLoss } = tx.state;
  const isNew = followsRanges(tx, island) && !isProven(tx, island) && firstLoss !== null;
  // The initial loss may be unknown, false, or on another scale than a training loss.
  const recent = recentLosses(tx).map((each) => each.loss);
  const usual = Math.max(firstLoss ?? Math.max(...recent), upperMedian(recent));
  const isFar = recent.length > 0 && loss > LONE_LOSS_FACTORS[isNew ? 'assigned' : 'other'] * usual;
  // A fault that islands share is left to validation, which can end the run.
  if (!isFar || isSharedFault(tx, [island], 'updates')) return idleFault(tx, update, others, IDLE_SHARE);
  return `its training loss of ${lossText(loss)} is far above the run's usual or initial loss of ${lossText(usual)}`;
}

function idleFault(
  tx: Transition,
  { length, steps }: Peer,
  others: readonly Peer[],
  share: number,
): string | undefined {
  if (runStepOf(tx.state) >= DECAYED_SHARE * tx.settings.steps) return undefined;
  // A sound update is tiny beside one that has just blown up, so the others' earlier norms count too.
  const norms = others.flatMap((other) =>
    isProven(tx, other.island) ? [other.usual * Math.min(1, steps / other.steps)] : [],
  );
  const isIdle = length < share * lowerMedian(norms);
  return isIdle ? `its norm is ${lossText(length / lowerMedian(norms))} times that of the other islands` : undefined;
}

/** The update's norm relative to the median of the others. More steps than theirs may add up in a straight line. */
function normRatio({ length, steps }: Peer, others: readonly Peer[], norm: 'length' | 'peak'): number {
  const usual = upperMedian(others.map((other) => other[norm] * Math.max(1, steps / other.steps)));
  return usual === 0 ? 1 : length / usual;
}

/** Of two islands, the one with the smaller norm may be at fault, so a larger one needs further evidence. */
function isOutvoted(tx: Transition, update: Peer, others: readonly Peer[]): boolean {
  const mayBeIdle = tx.settings.evaluation.own === true && IDLE_SHARE * normRatio(update, others, 'peak') > 1;
  if (others.length >= 2 || hasHigherLoss(update, others, mayBeIdle ? SITE_LOSS_FACTOR : undefined)) return true;
  // A loss that fell in the first round is the other's own progress, so its small norm is no fault. A strike carries
  // that evidence forward.
  const { loss = Number.POSITIVE_INFINITY } = others[0] ?? {};
  const hasLearned = runStepOf(tx.state) === 0 && loss < UNTRAINED_SHARE * (tx.state.firstLoss ?? 0);
  const hasStrike = (conductOf(tx.islandOf(update.island)).strikes ?? 0) > 0;
  return (hasLearned || hasStrike) && hasHigherLoss(update, others, 1);
}

const hasHigherLoss = ({ loss }: Peer, others: readonly Peer[], factor = HIGHER_LOSS_FACTOR): boolean => {
  const losses = others.flatMap((other) => other.loss ?? []);
  return loss !== undefined && losses.length > 0 && loss > factor * upperMedian(losses);
};

/**
 * Evidence that an island's training does harm, as a clause. The model recovers while an island is left out, so its
 * strikes stand in for a rise. Sites that validate on their own data all lose a little to an unusual one, which is no
 * harm. But however unusual a healthy site is, its training does not make the model far worse on its own data.
 */
function harmOf(tx: Transition, { island, loss = 0 }: Peer, others: readonly Peer[]): string | undefined {
  const site = tx.islandOf(island);
  if (tx.settings.evaluation.own !== true)
    return watchOf(tx).isWorse === true || (conductOf(site).strikes ?? 0) > 0
      ? 'the validation loss has risen'
      : undefined;
  const own = site.measured?.last.loss ?? Number.POSITIVE_INFINITY;
  // The model may have been damaged since, which the other sites' losses would show.
  const usual = Math.max(own, upperMedian(others.flatMap((other) => other.loss ?? [])));
  return loss > SELF_HARM_FACTOR * usual ? `its own validation loss was only ${lossText(own)}` : undefined;
}

const largeNorm = (ratio: number): string =>
  `its norm is ${Number(ratio.toPrecision(2))} times that of the other islands`;

const lossText = (loss: number): string => String(Number(loss.toPrecision(3)));

const recentLosses = (tx: Transition): NonNullable<DivergenceWatch['losses']> =>
  (watchOf(tx).losses ?? []).filter(({ island }) => suspensionOf(tx.state, island) === undefined);

/** A loss is that of one batch, so the limits follow the range of the others' recent ones. */
function lossFault(tx: Transition, { island, loss }: Peer): string | undefined {
  const recent = recentLosses(tx).filter((each) => each.island !== island && followsRanges(tx, each.island));
  if (loss === undefined || recent.length < MIN_LOSSES) return undefined;
  // A newcomer may have damaged the model, which the next validation shows.
  if (isProven(tx, island) && suspectsAt(tx, tx.state.merges).some((other) => !isProven(tx, other))) return undefined;
  const witnesses = [...new Set(recent.map((each) => each.island))];
  if (witnesses.length < 2 && (isProven(tx, island) || !isProven(tx, witnesses[0]!))) return undefined;
  const [min, max] = [Math.min(...recent.map((each) => each.loss)), Math.max(...recent.map((each) => each.loss))];
  const spread = max / min;
  const isFar = loss > max * Math.max(HIGH_LOSS_FACTOR, spread) || loss < min / Math.max(LOW_LOSS_FACTOR, spread ** 2);
  if (!isFar) return undefined;
  return `its training loss is ${lossText(loss)}, and that of the other islands ${lossText(min)} to ${lossText(max)}`;
}

function directionFault(
  update: Peer,
  others: readonly Peer[],
  arrived: PersistentMap<ArrivedUpdate>,
): string | undefined {
  const compared = others.filter(({ island }) => cosineOf(arrived, update.island, island).length > 0);
  // A short or stale update is mostly noise, or answers another model.
  const isShort = 2 * update.steps < upperMedian(compared.map(({ steps }) => steps));
  if (isShort || entryOf(arrived, update.island)?.behind !== undefined) return undefined;
  const common = lowerMedian(
    compared.flatMap((one, i) => compared.slice(0, i).flatMap((other) => cosineOf(arrived, one.island, other.island))),
  );
  const own = upperMedian(compared.flatMap(({ island }) => cosineOf(arrived, update.island, island)));
  if (common < MIN_COMMON_COSINE || own > (common >= STRONG_COSINE ? common / 10 : -common / 2)) return undefined;
  return `its cosine with the other updates is ${own.toFixed(2)}, and theirs with each other ${common.toFixed(2)}`;
}

/**
 * On its own data, an island may oppose the others and be sound. After a fault on its invitation it may also be the faulty
 * machine, whose updates would undo the others' without a loss spike. They are left out, but earn no strike. In a
 * federation, that would exclude an unusual site, so `final-model.ts` undoes them instead.
 */
function whyOpposed(tx: Transition, island: string, arrived: PersistentMap<ArrivedUpdate>): string | undefined {
  const own = tx.islandOf(island);
  // An unusual site opposes the others too, but to its own gain.
  const mayBeUnusual = tx.settings.evaluation.own === true && (!comparesSites(tx) || watchOf(tx).isWorse !== true);
  if (mayBeUnusual || !followsFault(tx, own)) return undefined;
  const older = keysOf(arrived).filter((name) => conductOf(tx.islandOf(name)).joinIndex < conductOf(own).joinIndex);
  const cosines = older.flatMap((other) => cosineOf(arrived, island, other));
  return upperMedian(cosines) < OPPOSED_COSINE ? OPPOSED : undefined;
}

const OPPOSED = 'a faulty island has used the same invitation, and this update opposes those of older islands';

/** Empty if the two updates were not compared. */
const cosineOf = (arrived: PersistentMap<ArrivedUpdate>, one: string, other: string): readonly number[] =>
  [entryOf(arrived, one)?.cosines?.[other] ?? entryOf(arrived, other)?.cosines?.[one]].filter(
    (cosine) => typeof cosine === 'number',
  );
