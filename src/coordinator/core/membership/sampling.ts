import { siteWeight } from '../../../exchange/outer/merge.ts';
import { panelSize, type Sampling, selectedPerRound } from '../../../exchange/outer/sampling.ts';
import { epsilonOf } from '../../../exchange/privacy/differential/accountant.ts';
import type { Event } from '../events.ts';
import { emptyMap, has, keysOf, mapFrom, withEntry } from '../persistent-map.ts';
import { trainingIslands } from '../schedule/schedule.ts';
import type { Island } from '../state.ts';
import { NEVER_MS, type Transition } from '../transition.ts';
import { allIslands } from './roster.ts';

/**
 * Client sampling: only some islands train each round. The others wait and receive no model until they are selected;
 * away islands are never selected. The selection is a function of the run's seed and merge history, so it is
 * reproducible and favors no name.
 */

/** Selects the islands for the round that starts now. @returns their names */
export function pickRound(tx: Transition, index: number): readonly string[] {
  const { sampling } = tx.settings.outer;
  const eligible = trainingIslands(tx.state).filter((island) => hasBudget(tx, island));
  // Too few islands have privacy budget left for another round of secure aggregation, so the run ends.
  if (isAllSpent(tx)) tx.update({ isSpent: true });
  const names = pick(tx, index, sampling!, eligible);
  const untilMs = sampling!.deadlineS === undefined ? NEVER_MS : tx.nowMs + 1000 * sampling!.deadlineS;
  tx.fragment(index, { round: { picked: mapFrom(names.map((name) => [name, true])), untilMs } });
  return names;
}

/** Whether too few islands have privacy budget left, even counting disconnected ones. */
const isAllSpent = (tx: Transition): boolean =>
  tx.settings.outer.differentialPrivacy !== undefined &&
  allIslands(tx.state.islands).filter((island) => hasBudget(tx, island)).length < minParticipants(tx);

/** Selects replacements for islands that left, if the round would otherwise fail. */
export function pickMore(tx: Transition, index: number): void {
  const others = trainingIslands(tx.state).filter((island) => !island.expected[index] && hasBudget(tx, island));
  if (isAllSpent(tx)) return tx.update({ isSpent: true });
  const missing = minParticipants(tx) - countActive(tx, index);
  const names = pick(tx, index, { sites: missing, spare: 0, by: 'chance' }, others).slice(0, missing);
  const { picked, untilMs } = tx.state.fragments[index]!.round!;
  const all = names.reduce((map, name) => withEntry(map, name, true as const), picked);
  tx.fragment(index, { round: { picked: all, untilMs } });
  for (const name of names) beginRound(tx, index, name);
}

/** Whether too few selected islands remain for the round while others are available. */
export const lacksIslands = (tx: Transition, index: number): boolean =>
  countActive(tx, index) < Math.min(minParticipants(tx), tx.state.islands.training.size);

/** The number of selected islands that have finished or are expected to. */
function countActive({ state }: Transition, index: number): number {
  const { due, lacking } = state.islands.tallies[index]!;
  return due.size + lacking;
}

const minParticipants = ({ settings }: Transition): number => settings.outer.secureAggregation?.minSites ?? 1;

/** Starts an island's round, and first sends it the latest model if needed. */
export function beginRound(tx: Transition, index: number, name: string): void {
  const { version } = tx.state.fragments[index]!;
  const { shown, sent, expected, due, paces } = tx.islandOf(name);
  if (shown[index] !== version) tx.effect({ kind: 'show', island: name, fragments: [index], state: tx.state });
  tx.island(name, {
    shown: shown.with(index, version),
    sent: sent.with(index, version),
    expected: expected.with(index, true),
    due: due.with(index, null),
    paces: paces.with(index, { ...paces[index]!, workSinceMs: tx.nowMs, receivedMs: tx.nowMs }),
  });
  tx.send(name, { kind: 'start' });
}

export function waitForTurn(tx: Transition, index: number, name: string): void {
  const { expected, due } = tx.islandOf(name);
  tx.island(name, { expected: expected.with(index, false), due: due.with(index, null), overdue: false });
  tx.send(name, { kind: 'wait' });
}

/** Whether an island trains in this round; always true without sampling. */
export const isPicked = (
  { settings, state }: Pick<Transition, 'settings' | 'state'>,
  index: number,
  name: string,
): boolean => settings.outer.sampling === undefined || has(state.fragments[index]!.round?.picked ?? emptyMap, name);

/**
 * The islands to pull, or undefined while the round continues. Once enough have finished, those are pulled. At the
 * deadline, all selected islands are pulled with their partial work (Li et al., arXiv 1812.06127, section 3).
 */
export function islandsToPull({ settings, state, nowMs }: Transition, index: number): readonly string[] | undefined {
  const { sites } = settings.outer.sampling!;
  const { due } = state.islands.tallies[index]!;
  const { round } = state.fragments[index]!;
  if (due.size === 0 || round === undefined) return undefined;
  if (sites !== undefined && due.size >= sites) return keysOf(due);
  return nowMs >= round.untilMs ? keysOf(round.picked) : undefined;
}

/** A fixed sample of islands for validation, so that losses are comparable between rounds. */
export function validationPanel(
  { settings }: Pick<Transition, 'settings'>,
  eligible: readonly Island[],
): readonly Island[] {
  const { sampling } = settings.outer;
  if (sampling === undefined) return eligible;
  return ranked(eligible, (name) => hashToUnit(`${settings.seed ?? 0} panel ${name}`)).slice(
    0,
    panelSize(sampling, settings.expectedIslands),
  );
}

function pick(tx: Transition, index: number, sampling: Sampling, eligible: readonly Island[]): readonly string[] {
  const { seed = 0, outer, expectedIslands } = tx.settings;
  const { version, lengths } = tx.state.fragments[index]!;
  // Seed client sampling with the last update's norm too, so that islands cannot predict the selection.
  const turn = `${seed} ${version} ${lengths.at(-1)?.length ?? ''}`;
  const weights = new Map(eligible.map(({ name }) => [name, sampling.by === 'weight' ? siteWeight(outer, name) : 1]));
  // Weighted sampling without replacement by exponential keys (Efraimidis and Spirakis, 2006).
  const times = new Map(
    [...weights].map(([name, weight]) => [name, -Math.log(hashToUnit(`${turn} ${name}`)) / weight]),
  );
  const names = ranked(eligible, (name) => times.get(name)!).map(({ name }) => name);
  const count = sampling.share === undefined ? selectedPerRound(sampling, expectedIslands) : withinShare();
  return names.slice(0, Math.max(minParticipants(tx), count));

  /** Poisson sampling: each island is selected independently. */
  function withinShare(): number {
    const mean = [...weights.values()].reduce((sum, weight) => sum + weight, 0) / eligible.length;
    const limit = -Math.log1p(-Math.min(1 - 1e-9, sampling.share! * (1 + sampling.spare))) / mean;
    return names.filter((name) => times.get(name)! <= limit).length;
  }
}

function ranked(islands: readonly Island[], rank: (name: string) => number): readonly Island[] {
  const places = islands.map((island) => ({ island, at: rank(island.name) }));
  return places.toSorted((a, b) => a.at - b.at || (a.island.name < b.island.name ? -1 : 1)).map(({ island }) => island);
}

/** The secure sums that a site's data were in, under any key. */
export const sumsOf = ({ sums = 0, otherKeyRounds = 0 }: Island): number => sums + otherKeyRounds;

/** Only a site's ledger knows that a new key brings data that have already spent some of the budget. */
export function reportOtherKeyRounds(tx: Transition, event: Event & { readonly kind: 'ready' }): void {
  const { island, otherKeyRounds = 0 } = event;
  const known = tx.islandOf(island);
  if (known.status === 'joining' && otherKeyRounds > (known.otherKeyRounds ?? 0)) tx.island(island, { otherKeyRounds });
}

/** Whether an island stays within the run's privacy budget ε after one more round of secure aggregation. */
function hasBudget({ settings }: Transition, island: Island): boolean {
  const { differentialPrivacy } = settings.outer;
  const sums = sumsOf(island);
  return differentialPrivacy === undefined || epsilonOf(differentialPrivacy, sums + 1) <= differentialPrivacy.epsilon;
}

/** Hashes a text to a number in (0, 1), with FNV-1a and the murmur3 finalizer. */
function hashToUnit(text: string): number {
  let h = 0x811c9dc5;
  for (let i = 0; i < text.length; i++) h = Math.imul(h ^ text.charCodeAt(i), 0x01000193);
  h = Math.imul(h ^ (h >>> 16), 0x85ebca6b);
  h = Math.imul(h ^ (h >>> 13), 0xc2b2ae35);
  return (((h ^ (h >>> 16)) >>> 0) + 0.5) / 2 ** 32;
}
