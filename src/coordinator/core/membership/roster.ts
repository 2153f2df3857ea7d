import {
  emptyMap,
  entryOf,
  keysOf,
  mapValues,
  type PersistentMap,
  valuesOf,
  withEntry,
  withoutEntry,
} from '../persistent-map.ts';
import type { Island, Roster, Tally } from '../state.ts';
import { UNKNOWN_SHARD } from './shards.ts';

/** Queries and updates of the {@link Roster}. */

export const emptyRoster = (fragments: number): Roster => ({
  all: emptyMap,
  training: emptyMap,
  away: emptyMap,
  overdue: 0,
  tallies: Array.from({ length: fragments }, () => EMPTY_TALLY),
  byShard: emptyMap,
  nextShard: UNKNOWN_SHARD,
  byInvitation: emptyMap,
});
const EMPTY_TALLY: Tally = { due: emptyMap, lacking: 0 };

export const islandOf = ({ all }: Roster, name: string): Island | undefined => entryOf(all, name);

export const allIslands = ({ all }: Roster): readonly Island[] => valuesOf(all);

export const trainingNames = ({ training }: Roster): readonly string[] => keysOf(training);

export const countOf = (counts: PersistentMap<number>, key: string): number => entryOf(counts, key) ?? 0;

/** @param before the island's present entry, if the caller has looked it up */
export function withIsland(roster: Roster, island: Island, before = islandOf(roster, island.name)): Roster {
  const { name, shard, invitation, status } = island;
  const { byShard, byInvitation } = roster;
  const sameCounts =
    before?.status === status &&
    canUpload(before) === canUpload(island) &&
    before?.due === island.due &&
    before?.expected === island.expected &&
    before?.downlink === island.downlink &&
    isOverdue(before) === isOverdue(island);
  return {
    ...roster,
    all: withEntry(roster.all, name, island),
    training: withMember(roster.training, name, isTraining(before), isTraining(island)),
    away: withMember(roster.away, name, before?.status === 'away', status === 'away'),
    overdue: roster.overdue + Number(isOverdue(island)) - Number(isOverdue(before)),
    tallies: sameCounts ? roster.tallies : counted(roster.tallies, name, before, island),
    byShard: before === undefined ? increment(byShard, String(shard)) : byShard,
    byInvitation: moved(byInvitation, before?.invitation ?? null, invitation),
  };
}

const withMember = (members: PersistentMap<true>, name: string, was: boolean, is: boolean): PersistentMap<true> =>
  was === is ? members : is ? withEntry(members, name, true as const) : withoutEntry(members, name);

/** Maps all islands. `change` must keep names and shards; a caller that changes invitations must recount them. */
export function mapIslands(roster: Roster, change: (island: Island) => Island): Roster {
  const all = mapValues(roster.all, change);
  return { ...roster, all, ...recounted(valuesOf(all), roster.tallies.length) };
}

export function recounted(
  islands: readonly Island[],
  fragments: number,
): Pick<Roster, 'training' | 'away' | 'overdue' | 'tallies'> {
  let training: PersistentMap<true> = emptyMap;
  let away: PersistentMap<true> = emptyMap;
  let overdue = 0;
  let { tallies } = emptyRoster(fragments);
  for (const island of islands) {
    if (isTraining(island)) training = withEntry(training, island.name, true as const);
    if (island.status === 'away') away = withEntry(away, island.name, true as const);
    tallies = counted(tallies, island.name, undefined, island);
    overdue += Number(isOverdue(island));
  }
  return { training, away, overdue, tallies };
}

const increment = (counts: PersistentMap<number>, key: string): PersistentMap<number> =>
  withEntry(counts, key, countOf(counts, key) + 1);

function moved(counts: PersistentMap<number>, from: string | null, to: string | null): PersistentMap<number> {
  if (from === to) return counts;
  const without = from === null ? counts : withEntry(counts, from, Math.max(0, countOf(counts, from) - 1));
  return to === null ? without : increment(without, to);
}

function counted(tallies: readonly Tally[], name: string, before: Island | undefined, after: Island): readonly Tally[] {
  return tallies.map((tally, index) => {
    const [was, is] = [countsAs(before, index), countsAs(after, index)];
    if (was === is) return tally;
    const { due, lacking } = tally;
    return {
      due: is === 'due' ? withEntry(due, name, true as const) : was === 'due' ? withoutEntry(due, name) : due,
      lacking: lacking + (is === 'lacking' ? 1 : 0) - (was === 'lacking' ? 1 : 0),
    };
  });
}

/** Whether an island takes part in rounds. Merges, validations and checkpoints ignore the others. */
export const takesPart = (island: Island | undefined): boolean => island !== undefined && island.role !== 'rollout';

const isTraining = (island: Island | undefined): boolean => island?.status === 'training' && takesPart(island);

/** Whether an island can upload: it is training, or is away but still connected. */
export const canUpload = (island: Island | undefined): boolean =>
  isTraining(island) || (island?.status === 'away' && island.rest?.connected === true && takesPart(island));

/** Whether an island is due for a fragment, or is still awaited (`lacking`). An away island is never awaited. */
function countsAs(island: Island | undefined, index: number): 'due' | 'lacking' | undefined {
  if (island === undefined || !canUpload(island) || island.downlink?.is === 'receiving') return undefined;
  if (island.due[index] !== null) return 'due';
  const isExpected = island.status === 'training' && island.expected[index] === true && !isOverdue(island);
  return isExpected ? 'lacking' : undefined;
}

const isOverdue = (island: Island | undefined): boolean =>
  island?.status === 'training' && (island.overdue === true || island.downlink !== undefined);
