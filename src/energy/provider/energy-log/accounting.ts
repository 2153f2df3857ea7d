import type { GovernedSpan } from '../../../island/features/energy/governor.ts';
import {
  type AverageIntensity,
  accountAfter,
  type EnergyInterval,
  type Flows,
  flowsOf,
  gridStep,
  type HomeAccount,
  INTERVAL_MS,
  IntervalRecorder,
  type MarginalIntensity,
  type MeasuredHome,
  type MeteredStep,
  openAccount,
  type RecordMetadata,
  sourcesOf,
  type Tariff,
  totalOf,
  withMeter,
} from '../../accounting/index.ts';
import type { Origin } from '../../figure.ts';
import { emptyFlows, type Home } from '../../home/index.ts';
import type { Quantity } from '../../meters/index.ts';
import type { SiteNow } from '../../policy/index.ts';
import { RunningGridEstimate, type Training } from '../../site/grid-estimate.ts';
import { homeOf } from '../../site/home.ts';
import type { Site } from '../../site/site-schema.ts';
import { showsSurplus } from '../inputs/metered-quantities.ts';
import type { SavedBattery } from './battery-account.ts';
import { estimatedSplit, hasEstimatedSplit, withGridWh } from './forecast-error.ts';

export interface AccountingInputs {
  /** The provenance of a fresh meter reading; undefined if the quantity is not measured. */
  measured(quantity: Quantity): Origin | undefined;
  average(atMs: number): AverageIntensity;
  marginal(atMs: number): MarginalIntensity | undefined;
  tariff(atMs: number): Tariff | undefined;
  /** The provenance of the solar estimate that is used when no meter measures solar power. */
  sun(): Origin;
  /** The logged training around a time whose sources no meter showed. A restart continues its day's estimate. */
  unmeteredTraining?(atMs: number): readonly Training[];
}

/** A longer interval means that the machine slept or the clock jumped, so it is not counted. */
const MAX_INTERVAL_MS = 60_000;
/** Without a meter for the battery, its modelled charge is continued only after a gap of up to this long. */
const MAX_UNMETERED_GAP_MS = 3_600_000;

/** Energy accounting for a real site: the energy used for training, its sources and its emissions. */
export class SiteEnergyAccounting {
  readonly #site: Site;
  readonly #inputs: AccountingInputs;
  readonly #home: Home;
  readonly #emit: (record: EnergyInterval) => void;
  readonly #saved: SavedBattery | undefined;
  readonly #estimate: RunningGridEstimate;
  #untilMs = 0;
  #account: HomeAccount | undefined;
  #recorder: IntervalRecorder | undefined;
  #quarter = Number.NaN;
  /** Tokens trained since the last interval. */
  #tokens = 0;

  /** @param saved the battery as the previous process left it */
  constructor(site: Site, inputs: AccountingInputs, emit: (record: EnergyInterval) => void, saved?: SavedBattery) {
    this.#saved = saved;
    this.#site = site;
    this.#inputs = inputs;
    this.#home = homeOf(site);
    this.#estimate = new RunningGridEstimate(site, (atMs) => inputs.unmeteredTraining?.(atMs) ?? []);
    this.#emit = (record) => emit(this.#estimated(record, 'add'));
  }

  trained(tokens: number): void {
    this.#tokens += tokens;
  }

  add({ fromMs, toMs, site, decision }: GovernedSpan): void {
    if (toMs === fromMs) return;
    if (!(toMs > fromMs && toMs - fromMs <= MAX_INTERVAL_MS)) return this.flush();
    const average = this.#inputs.average(fromMs);
    this.#anchor(fromMs, site, average);
    const account = this.#account!;
    // Count the machine's power only while it trains; at other times it is the owner's own use.
    const computeW = decision.powerW > 0 ? site.power.computeW : 0;
    const { flows, splitOrigin, isKnown } = this.#flowsOf(account, site, computeW, (toMs - fromMs) / 3_600_000);
    const marginal = this.#inputs.marginal(fromMs);
    const tariff = this.#inputs.tariff(fromMs);
    const about: Omit<RecordMetadata, 'startMs' | 'endMs'> = {
      part: 'island',
      name: this.#site.name,
      tokens: this.#tokens,
      energyOrigin: this.#inputs.measured('compute-power') ?? BY_RATING,
      splitOrigin,
      average,
      ...(marginal === undefined ? {} : { marginal }),
      ...(tariff === undefined ? {} : { tariff }),
    };
    this.#recorder!.add(fromMs, toMs, flows, about);
    this.#tokens = 0;
    this.#untilMs = toMs;
    if (isKnown) this.#account = accountAfter(flows, account.stored);
  }

  get open(): EnergyInterval | undefined {
    const record = this.#recorder?.open;
    return record && this.#estimated(record, 'peek');
  }

  /** For the next process; undefined for a home without a battery. */
  get battery(): SavedBattery | undefined {
    const { capacityWh } = this.#home.battery;
    if (this.#account === undefined || this.#site.battery === undefined) return undefined;
    return { atMs: this.#untilMs, capacityWh, account: { ...this.#account, stored: this.#recorder!.storedNow } };
  }

  /** Completes the record in progress. */
  flush(): void {
    this.#recorder?.flush();
  }

  #estimated(record: EnergyInterval, how: 'add' | 'peek'): EnergyInterval {
    if (!hasEstimatedSplit(record)) return record;
    const gridWh = this.#estimate[how]({ fromMs: record.startMs, wh: totalOf(record.computeWh) });
    return withGridWh(record, gridWh, this.#home);
  }

  /** Resynchronizes the battery's charge with its meter every 15 minutes. */
  #anchor(atMs: number, { batteryPercent }: SiteNow, average: AverageIntensity): void {
    const { battery } = this.#home;
    const quarter = Math.floor(atMs / INTERVAL_MS);
    const energyWh = batteryPercent === undefined ? undefined : (batteryPercent / 100) * battery.capacityWh;
    if (this.#account === undefined) {
      const saved = this.#saved;
      const continues =
        saved?.capacityWh === battery.capacityWh &&
        (energyWh !== undefined || Math.abs(atMs - saved.atMs) <= MAX_UNMETERED_GAP_MS);
      this.#account = continues
        ? withMeter(saved.account, battery, energyWh, average)
        : openAccount(energyWh ?? this.#home.reserveWh, average);
      this.#recorder = new IntervalRecorder(battery, this.#account.stored, this.#emit);
    } else if (quarter !== this.#quarter) {
      this.#recorder!.flush();
      const stored = this.#recorder!.stored;
      this.#account = withMeter({ ...this.#account, stored }, battery, energyWh, average);
      this.#recorder = new IntervalRecorder(battery, this.#account.stored, this.#emit);
    }
    this.#quarter = quarter;
  }

  #flowsOf(
    account: HomeAccount,
    site: SiteNow,
    computeW: number,
    hours: number,
  ): { readonly flows: Flows; readonly splitOrigin: Origin; readonly isKnown: boolean } {
    const { pvW, loadW } = site.power;
    const { mode } = this.#site.policy;
    const step: MeteredStep['step'] = {
      ...gridStep(computeW),
      hours,
      pvW: Math.max(0, pvW ?? 0),
      loadW: loadW ?? 0,
      computeMayUse: { pv: true, battery: mode !== 'sun' && mode !== 'off', grid: true },
      gridConnected: site.isGridConnected,
    };
    const measured = this.#measured(site, hours);
    if (measured !== undefined)
      return { flows: flowsOf(this.#home, account, { step, measured }), splitOrigin: BY_METERS, isKnown: true };
    if (pvW !== undefined && loadW !== undefined) {
      const sun = this.#inputs.measured('pv-power') ?? this.#inputs.sun();
      const splitOrigin: Origin = this.#restsOnForecast(site)
        ? estimatedSplit(sun)
        : { quality: 'assumed', method: `${sun.method}, household on average` };
      return { flows: flowsOf(this.#home, account, { step }), splitOrigin, isKnown: true };
    }
    return { flows: unknownFlows(computeW * hours), splitOrigin: UNKNOWN, isKnown: false };
  }

  /** Whether an error of the forecast can change how much of the energy comes from the grid. */
  #restsOnForecast({ power, isGridConnected }: SiteNow): boolean {
    const { solar, battery } = this.#site;
    if (solar === undefined || !isGridConnected || (power.pvW === 0 && battery === undefined)) return false;
    return !showsSurplus((quantity) => this.#inputs.measured(quantity) !== undefined);
  }

  /** Measured energy flows, only if all of the home's are metered. A subset cannot attribute energy to sources. */
  #measured({ power: { pvW, gridW, batteryW } }: SiteNow, hours: number): MeasuredHome | undefined {
    const has = (quantity: Quantity): boolean => this.#inputs.measured(quantity) !== undefined;
    const { solar, battery } = this.#site;
    if (gridW === undefined || !has('grid-power')) return undefined;
    // A sleeping inverter reports nothing, but at 0 W of solar power the other meters suffice to split the energy.
    if (solar !== undefined && pvW !== 0 && (pvW === undefined || !has('pv-power'))) return undefined;
    if (battery !== undefined && (batteryW === undefined || !has('battery-power'))) return undefined;
    if ((batteryW ?? 0) !== 0 && !has('battery-power')) return undefined;
    const wh = (w: number | undefined): number => Math.max(0, w ?? 0) * hours;
    return {
      pvWh: wh(pvW),
      importWh: wh(gridW),
      exportWh: wh(-gridW),
      chargeWh: wh(-(batteryW ?? 0)),
      dischargeWh: wh(batteryW),
    };
  }
}

const BY_RATING: Origin = { quality: 'assumed', method: 'power of the machine in site.yaml × share of time' };
const BY_METERS: Origin = { quality: 'measured', method: 'meters of grid, panels and battery' };
const UNKNOWN: Origin = { quality: 'assumed', method: 'neither sun nor household known: as if from the grid' };

/** Energy from an unknown source (`unallocated`). The battery account is unchanged. */
function unknownFlows(wh: number): Flows {
  const actual = { ...emptyFlows(), unservedComputeWh: wh };
  return { actual, shadow: emptyFlows(), sources: sourcesOf(actual) };
}
