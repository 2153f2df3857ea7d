import type { ISLAND_SORTS, IslandView } from '../../../api/schemas/islands.ts';

export interface IslandsQuery {
  readonly search?: string | undefined;
  readonly status?: IslandView['status'] | undefined;
  readonly sort: (typeof ISLAND_SORTS)[number];
  readonly descending: boolean;
  readonly from: number;
  readonly most: number;
}

export interface IslandPage {
  readonly total: number;
  readonly islands: readonly IslandView[];
}

/** Filters, sorts and pages islands. Used by the host and by the offline report. */
export function islandPage(
  islands: readonly IslandView[],
  { search = '', status, sort, descending, from, most }: IslandsQuery,
): IslandPage {
  const wanted = search.toLowerCase();
  const found = islands.filter((each) => (status === undefined || each.status === status) && matches(each, wanted));
  const order = ORDERS[sort];
  const sorted = found.toSorted((a, b) => (descending ? -1 : 1) * (order(a, b) || byName(a, b)));
  return { total: found.length, islands: sorted.slice(from, from + most) };
}

const matches = ({ island, standing, machine }: IslandView, wanted: string): boolean =>
  wanted === '' ||
  [island, standing.reason, standing.next?.what, machine?.device, machine?.engine?.device].some((text) =>
    text?.toLowerCase().includes(wanted),
  );

/** Natural order: island-2 before island-10. Creating a collator per comparison would be 100 times slower. */
let collator: Intl.Collator | undefined;
function byName(a: IslandView, b: IslandView): number {
  collator ??= new Intl.Collator('en', { numeric: true });
  return collator.compare(a.island, b.island);
}
const STATUSES: readonly IslandView['status'][] = ['training', 'joining', 'away', 'gone'];

const ORDERS: Readonly<Record<IslandsQuery['sort'], (a: IslandView, b: IslandView) => number>> = {
  island: byName,
  status: (a, b) => STATUSES.indexOf(a.status) - STATUSES.indexOf(b.status),
  tokens: (a, b) => a.tokens - b.tokens,
  tokensPerS: (a, b) => (a.tokensPerS ?? -1) - (b.tokensPerS ?? -1),
  energy: (a, b) => a.energy.totalWh - b.energy.totalWh,
};
