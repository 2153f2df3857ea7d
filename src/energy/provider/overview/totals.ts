/** Today's and this month's energy, merged work and earnings, in the site's time zone. */
import path from 'node:path';
import type { EnergyTotals } from '../../../exchange/protocol/energy.ts';
import { orUndefined } from '../../../util/attempt.ts';
import { WORLD_AVERAGE_G_PER_KWH } from '../../../util/carbon.ts';
import { bytesOf } from '../../../util/files.ts';
import { ifDamaged, readStoredText } from '../../../util/json-file.ts';
import { type ParsedLog, parseLog, reportDamage } from '../../../util/json-lines.ts';
import type { Say } from '../../../util/notices.ts';
import { type Emissions, emissionsOf, marginalTotalG } from '../../accounting/emissions.ts';
import { type EnergyInterval, readInterval, totalsOfRecord } from '../../accounting/index.ts';
import type { GridEstimate, Training } from '../../site/grid-estimate.ts';
import { hasEstimatedSplit } from '../energy-log/forecast-error.ts';
import { readOpenRecord } from '../energy-log/log-file.ts';
import { localDate, readEarnings, readMergedWork } from './daily-counts.ts';
import { type Certainty, gridShareOf, type Share } from './grid-share.ts';
import { readSleep, type SleepTotals } from './sleep-log.ts';

export interface PeriodTotals {
  /** Training energy by source. */
  readonly energyWh: EnergyInterval['computeWh'];
  /** Whether a meter measured all of the machine's energy. Otherwise it comes from the machine's rated power. */
  readonly isMeasured: boolean;
  /** How well the grid energy is known, and with it the cost and emissions. Absent if no estimate is involved. */
  readonly certainty?: Certainty;
  /** The cost of the grid energy, by currency. Empty without a tariff. */
  readonly gridCost: Readonly<Record<string, number>>;
  /** The emissions of this machine's training. */
  readonly emissions: Emissions;
  readonly updates: number;
  readonly steps: number;
  /** Paid income after the market's fee; null without a market. */
  readonly earnedMicro: number | null;
  readonly sleep: SleepTotals;
}

export interface HomeTotals {
  readonly today: PeriodTotals;
  readonly month: PeriodTotals;
}

export interface DayTotals extends Pick<PeriodTotals, 'energyWh'> {
  /** The local date, as `2026-12-26`. */
  readonly date: string;
}

interface Entry
  extends Pick<EnergyInterval, 'startMs' | 'computeWh'>,
    Pick<EnergyTotals, 'attributionalG' | 'atMarginal'> {
  readonly cost: EnergyInterval['cost'];
  readonly date: string;
  readonly isMeasured: boolean;
  /** Whether the sources of the energy come from the forecast, and not from meters. */
  readonly isSplitModelled: boolean;
  /** Whether such a split includes the forecast's error. */
  readonly isSplitEstimated: boolean;
}

interface MonthLog extends ParsedLog<Entry> {
  /** The file's size when it was read. */
  readonly bytes: number;
  /** The length of the text that `records` cover, if it is undamaged and ends with a line. Otherwise 0. */
  readonly intactChars: number;
}

const NO_LOG: MonthLog = { records: [], damaged: [], bytes: 0, intactChars: 0 };
const TOO_LOW = 'The energy, cost and emissions shown are too low.';

const DAY_MS = 86_400_000;
/** No more than the shortest month, so that the logs of this month and the last cover it. */
const HISTORY_DAYS = 28;

/** Reads a site's totals repeatedly. Each line of an intact energy log is parsed once. */
export class TotalsReader {
  readonly #folder: string;
  readonly #timeZone: string;
  #logs = new Map<string, MonthLog>();
  #entries: readonly Entry[] = [];

  constructor(folder: string, timeZone: string) {
    this.#folder = folder;
    this.#timeZone = timeZone;
  }

  /**
   * @param inProgress the record in progress; by default, the one that the island saved last
   * @param say receives the notices of damaged files, on every call
   */
  read(nowMs: number, inProgress?: EnergyInterval, say?: Say): HomeTotals {
    const open = inProgress ?? readOpenRecord(this.#folder, say)?.record;
    const today = localDate(nowMs, this.#timeZone);
    const month = today.slice(0, 7);
    const entries = this.#entriesAround(month, say);
    if (open !== undefined && !entries.some(({ startMs }) => startMs === open.startMs))
      entries.push(this.#entryOf(open));
    this.#entries = entries;
    const [work, earnings] = [readMergedWork(this.#folder, say), readEarnings(this.#folder, say)];
    const totalsOf = (prefix: string): PeriodTotals => {
      const within = <T>(days: Readonly<Record<string, T>>): readonly T[] =>
        Object.entries(days).flatMap(([date, value]) => (date.startsWith(prefix) ? [value] : []));
      const inPeriod = entries.filter(({ date }) => date.startsWith(prefix));
      return {
        ...energyOf(inPeriod),
        ...certaintyOf(inPeriod),
        emissions: emissionsIn(inPeriod),
        updates: sum(within(work).map(({ updates }) => updates)),
        steps: sum(within(work).map(({ steps }) => steps)),
        earnedMicro: earnings === undefined ? null : sum(within(earnings)),
        sleep: readSleep(this.#folder, prefix, prefix === month ? say : undefined),
      };
    };
    return { today: totalsOf(today), month: totalsOf(month) };
  }

  /** The energy of each of the last 28 days, oldest first, as of the last {@link read}. */
  days(nowMs: number): readonly DayTotals[] {
    const byDate = Map.groupBy(this.#entries, ({ date }) => date);
    const todayMs = Date.parse(localDate(nowMs, this.#timeZone));
    return Array.from({ length: HISTORY_DAYS }, (_, i) => {
      const date = new Date(todayMs - (HISTORY_DAYS - 1 - i) * DAY_MS).toISOString().slice(0, 10);
      return { date, energyWh: energyOf(byDate.get(date) ?? []).energyWh };
    });
  }

  /** The grid share on the local dates from `firstDate`, as of the last {@link read}. */
  gridShareSince(firstDate: string, estimate: GridEstimate | undefined): Share {
    const { known = [], modelled = [] } = Object.groupBy(
      this.#entries.filter(({ date }) => date >= firstDate),
      ({ isSplitModelled }) => (isSplitModelled && estimate !== undefined ? 'modelled' : 'known'),
    );
    const knownWh = known.map(({ computeWh }) => computeWh);
    if (estimate === undefined) return gridShareOf(knownWh);
    const training = modelled.map(trainingOf);
    const replayed = estimate.gridWh(training);
    // Estimated records hold the central value, which the cost and emissions follow. The replay only adds its range.
    const mid = modelled.some(isLowerBound) ? replayed.mid : sum(modelled.map(({ computeWh }) => computeWh.grid));
    const gridWh = { low: Math.min(replayed.low, mid), mid, high: Math.max(replayed.high, mid) };
    return gridShareOf(knownWh, { wh: sum(training.map(({ wh }) => wh)), gridWh });
  }

  /** The completed records of this month and the last whose sources no meter showed. */
  unmeteredTraining(nowMs: number): readonly Training[] {
    return this.#entriesAround(localDate(nowMs, this.#timeZone).slice(0, 7), undefined)
      .filter(({ isSplitModelled }) => isSplitModelled)
      .map(trainingOf);
  }

  /** The log's files are named by UTC month, so a local month reaches into the files before and after it. */
  #entriesAround(month: string, say: Say | undefined): Entry[] {
    const firstMs = Date.parse(`${month}-01`);
    const months = [firstMs - DAY_MS, firstMs, firstMs + 32 * DAY_MS].map((ms) =>
      new Date(ms).toISOString().slice(0, 7),
    );
    this.#logs = new Map(months.map((each) => [each, this.#readLog(each, say)]));
    return [...this.#logs.values()].flatMap((log) => log.records);
  }

  #readLog(month: string, say: Say | undefined): MonthLog {
    const file = path.join(this.#folder, 'energy', `${month}.jsonl`);
    const log = ifDamaged(
      () => this.#updated(file, this.#logs.get(month) ?? NO_LOG),
      ({ what }) => void say?.(`${what} ${TOO_LOW}`),
    );
    reportDamage(file, log?.damaged ?? [], TOO_LOW, say);
    return log ?? NO_LOG;
  }

  #updated(file: string, cached: MonthLog): MonthLog {
    const bytes = bytesOf(file);
    if (bytes === cached.bytes) return cached;
    const text = readStoredText(file) ?? '';
    const parse = (line: string): Entry | undefined => orUndefined(() => this.#entryOf(readInterval(line, file)));
    const after = (known: MonthLog): MonthLog => {
      const { records, damaged } = parseLog(text.slice(known.intactChars), parse, isRewritten);
      const intactChars = damaged.length === 0 && text.endsWith('\n') ? text.length : 0;
      return { records: [...known.records, ...records], damaged, bytes, intactChars };
    };
    const extended = cached.intactChars > 0 && bytes > cached.bytes ? after(cached) : undefined;
    // Damaged lines are numbered from the start of the file.
    return extended?.damaged.length === 0 ? extended : after(NO_LOG);
  }

  #entryOf(record: EnergyInterval): Entry {
    const { startMs, computeWh, cost, energyOrigin, splitOrigin } = record;
    const { attributionalG, atMarginal } = totalsOfRecord(record);
    const date = localDate(startMs, this.#timeZone);
    return {
      startMs,
      computeWh,
      cost,
      date,
      attributionalG,
      ...(atMarginal && { atMarginal }),
      isMeasured: energyOrigin.quality === 'measured',
      isSplitModelled: splitOrigin.quality !== 'measured' && computeWh.unallocated === 0,
      isSplitEstimated: hasEstimatedSplit(record),
    };
  }
}

/** After a crash, the next process writes the torn record again. The fields before `endMs` identify a record. */
function isRewritten(line: string, next: string): boolean {
  const end = next.indexOf('"endMs"');
  // After a power failure, a file may have zeros in place of its last bytes.
  return end > 0 && line.length <= next.length + 1 && next.startsWith(line.replaceAll('\0', '').slice(0, end));
}

const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);

export const totalWhOf = (energyWh: PeriodTotals['energyWh']): number => sum(Object.values(energyWh));

const trainingOf = ({ startMs, computeWh }: Entry): Training => ({ fromMs: startMs, wh: totalWhOf(computeWh) });

/** Whether a record credits the panels or the battery with all that the forecast expected of them. */
const isLowerBound = ({ isSplitModelled, isSplitEstimated, computeWh }: Entry): boolean =>
  isSplitModelled && !isSplitEstimated && computeWh.pv + computeWh.battery > 0;

function certaintyOf(entries: readonly Entry[]): Pick<PeriodTotals, 'certainty'> {
  if (entries.some(isLowerBound)) return { certainty: 'lower-bound' };
  const isEstimated = entries.some(({ isSplitEstimated, computeWh }) => isSplitEstimated && totalWhOf(computeWh) > 0);
  return isEstimated ? { certainty: 'estimate' } : {};
}

function emissionsIn(entries: readonly Entry[]): Emissions {
  const wh = sum(entries.map(({ computeWh }) => totalWhOf(computeWh)));
  const known = (key: 'wh' | 'grossG' | 'curtailedG'): number =>
    sum(entries.map(({ atMarginal }) => atMarginal?.[key] ?? 0));
  const atMarginal = { wh: known('wh'), grossG: known('grossG'), curtailedG: known('curtailedG') };
  return emissionsOf({
    attributionalG: sum(entries.map(({ attributionalG }) => attributionalG)),
    marginalG: marginalTotalG(atMarginal, wh, wh, WORLD_AVERAGE_G_PER_KWH),
  });
}

function energyOf(entries: readonly Entry[]): Pick<PeriodTotals, 'energyWh' | 'isMeasured' | 'gridCost'> {
  const from = (source: keyof Entry['computeWh']): number => sum(entries.map(({ computeWh }) => computeWh[source]));
  const gridCost: Record<string, number> = {};
  for (const { cost } of entries)
    if (cost !== undefined) gridCost[cost.currency] = (gridCost[cost.currency] ?? 0) + cost.amount;
  return {
    energyWh: { pv: from('pv'), battery: from('battery'), grid: from('grid'), unallocated: from('unallocated') },
    isMeasured: entries.every(({ isMeasured, computeWh }) => isMeasured || totalWhOf(computeWh) === 0),
    gridCost,
  };
}
