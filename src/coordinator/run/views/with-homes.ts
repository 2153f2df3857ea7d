import type { IslandView } from '../../../api/schemas/islands.ts';
import { siteMs } from '../../../api/simulate/homes/site-clock.ts';
import {
  type EnergyInterval,
  NO_TOTALS,
  sumOfTotals,
  totalOf,
  totalsOfRecord,
} from '../../../energy/accounting/index.ts';
import type { EnergyTotals } from '../../../exchange/protocol/energy.ts';
import { type RunEnergy, withHost } from '../../features/energy/run-energy.ts';
import { readHomeIntervals, readStoredHomes, type StoredHomes } from '../../run-folder/stored-homes.ts';
import type { SeriesPoint } from '../../store/series.ts';
import type { RunSource } from './run-source.ts';

export const ENERGY_SERIES = [
  'energyWh',
  'sunWh',
  'batteryWh',
  'gridWh',
  'unallocatedWh',
  'attributionalG',
  'counterfactualG',
] as const;
export type EnergySums = Readonly<Record<(typeof ENERGY_SERIES)[number], number>>;

const sumsOf = ({ computeWh, attributionalG, counterfactual }: EnergyInterval): EnergySums => ({
  energyWh: totalOf(computeWh),
  sunWh: computeWh.pv,
  batteryWh: computeWh.battery,
  gridWh: computeWh.grid,
  unallocatedWh: computeWh.unallocated,
  attributionalG: totalOf(attributionalG),
  counterfactualG: counterfactual.averageG,
});

/** Cumulative energy and emissions at ascending times, interpolated linearly in a home's energy log (oldest first). */
export function cumulativeEnergy(
  intervals: readonly EnergyInterval[],
  momentsMs: readonly number[],
): readonly EnergySums[] {
  const before: Record<string, number> = Object.fromEntries(ENERGY_SERIES.map((name) => [name, 0]));
  let next = 0;
  return momentsMs.map((atMs) => {
    for (; next < intervals.length && intervals[next]!.endMs <= atMs; next++) {
      const own = sumsOf(intervals[next]!);
      for (const name of ENERGY_SERIES) before[name]! += own[name];
    }
    const open = intervals[next];
    const share = open === undefined ? 0 : Math.max(0, (atMs - open.startMs) / (open.endMs - open.startMs));
    const part = open === undefined || share === 0 ? undefined : sumsOf(open);
    return Object.fromEntries(
      ENERGY_SERIES.map((name) => [name, before[name]! + share * (part?.[name] ?? 0)]),
    ) as unknown as EnergySums;
  });
}

/** How often the energy logs of a live run's homes are reread. */
const FRESH_MS = 5_000;
const known = new WeakMap<RunSource, RunSource>();

/** For a run in simulated homes, takes the energy figures from the homes' logs, on their clock. No-op otherwise. */
export function withHomes<Source extends RunSource>(source: Source): Source {
  const before = known.get(source);
  if (before !== undefined) return before as Source;
  const kept = readStoredHomes(source.folder);
  if (kept === undefined) return source;
  const own = overridesFor(source, kept);
  const whole = new Proxy(source, {
    get(target, name) {
      if (Object.hasOwn(own, name)) return own[name as keyof typeof own];
      const value = Reflect.get(target, name, target);
      return typeof value === 'function' ? value.bind(target) : value;
    },
  });
  known.set(source, whole);
  return whole;
}

function overridesFor(source: RunSource, { homes, clock }: StoredHomes) {
  const places = new Map(homes.map((home) => [home.name, home]));
  let read: { readonly atMs: number; readonly logs: EnergyLogs } | undefined;
  const logs = (): EnergyLogs => {
    const nowMs = performance.now();
    const isFresh = read !== undefined && (source.now().endedAtS !== null || nowMs - read.atMs < FRESH_MS);
    if (!isFresh) read = { atMs: nowMs, logs: readEnergyLogs(source, homes) };
    return read!.logs;
  };

  function viewOf(island: IslandView): IslandView {
    const [home, own] = [places.get(island.island), logs().totals.get(island.island)];
    if (home === undefined || own === undefined) return island;
    const { parts: _, islands: __, withBooks: ___, withEmbodied: ____, ...share } = energyOf([own], source);
    const place = { latitudeDeg: home.latitudeDeg, longitudeDeg: home.longitudeDeg, withinKm: 1 };
    return { ...island, place, energy: { ...share, coveredS: own.coveredS, refused: null } };
  }

  const series: RunSource['history']['series'] = async (query) => {
    const wanted = ENERGY_SERIES.filter((name) => query.names.includes(name));
    if (wanted.length === 0 || query.islands?.includes('') !== true) return source.history.series(query);
    const others = query.names.filter((name) => !(wanted as readonly string[]).includes(name));
    const found = await source.history.series({ ...query, names: [...new Set([...others, 'wallS'])] });
    const rows = found.filter(({ name, island }) => name === 'wallS' && island === '');
    const momentsMs = rows.map(({ atS }) => siteMs(clock, (atS + query.resolutionS) * 1000));
    const sums = logs().intervals.map((each) => cumulativeEnergy(each, momentsMs));
    const own = rows.flatMap(({ atS }, i) =>
      wanted.map((name) => pointOf(name, atS, total(sums.map((each) => each[i]![name])))),
    );
    return [...found.filter(({ name }) => others.includes(name)), ...own];
  };

  return {
    now: () => {
      const [now, { energy, damage }] = [source.now(), logs()];
      return { ...now, energy, damage: [...(now.damage ?? []), ...damage] };
    },
    islands: () => source.islands().map(viewOf),
    home: async (island: string) => {
      const home = await source.home(island);
      const timeZone = places.get(island)?.timeZone;
      return home === undefined || timeZone === undefined ? home : { ...home, timeZone };
    },
    history: { records: (query) => source.history.records(query), series } satisfies RunSource['history'],
  };
}

interface EnergyLogs {
  readonly intervals: readonly (readonly EnergyInterval[])[];
  readonly totals: ReadonlyMap<string, EnergyTotals>;
  readonly energy: RunEnergy;
  readonly damage: readonly string[];
}

function readEnergyLogs(source: RunSource, homes: StoredHomes['homes']): EnergyLogs {
  const damage: string[] = [];
  const intervals = homes.map(({ name }) => readHomeIntervals(source.folder, name, (notice) => damage.push(notice)));
  const totals = intervals.map((each) => each.map((one) => totalsOfRecord(one)).reduce(sumOfTotals, NO_TOTALS));
  return {
    intervals,
    totals: new Map(homes.map(({ name }, i) => [name, totals[i]!])),
    energy: energyOf(totals, source),
    damage,
  };
}

/** The energy of simulated islands only, with none for the coordinator or the network. */
export const energyOf = (homes: readonly EnergyTotals[], { job }: Pick<RunSource, 'job'>): RunEnergy =>
  withHost(
    {
      books: homes.reduce(sumOfTotals, NO_TOTALS),
      outsideCpuS: 0,
      storedDebtWh: total(homes.map(({ counterfactual }) => counterfactual.storedDebtWh)),
      islands: homes.length,
      withBooks: homes.length,
      withEmbodied: 0,
    },
    { coordinatorCpuS: 0, networkBytes: 0 },
    job.energy,
  );

const total = (values: readonly number[]): number => values.reduce((sum, value) => sum + value, 0);

const pointOf = (name: string, atS: number, value: number): SeriesPoint => ({
  name,
  island: '',
  atS,
  count: 1,
  min: value,
  max: value,
  sum: value,
  last: value,
});
