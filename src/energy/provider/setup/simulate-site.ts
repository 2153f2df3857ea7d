import { type HomeSpan, SimulatedHome } from '../../../api/simulate/homes/home.ts';
import type { ExplainedStatus } from '../../../exchange/protocol/status.ts';
import { WORLD_AVERAGE_G_PER_KWH } from '../../../util/carbon.ts';
import { decide, newMemory, type SiteNow } from '../../policy/index.ts';
import { BatteryEstimate } from '../../site/battery-estimate.ts';
import type { Site } from '../../site/site-schema.ts';
import { assumedCloudFactor, assumedWeather, modelledPvW, plantOf, type WeatherAt } from '../../site/solar.ts';
import { measures, showsSurplus } from '../inputs/metered-quantities.ts';

const MINUTE_MS = 60_000;
export const STEP_MS = 2 * MINUTE_MS;
export const SLOT_MS = 30 * MINUTE_MS;

/** One simulated half hour of a site's day. */
export interface Slot {
  readonly fromMs: number;
  readonly pvW: number;
  readonly loadW: number;
  /** The fraction of the time slot spent training. */
  readonly trains: number;
  /** Training energy from solar and battery, and in total. */
  readonly sunWh: number;
  readonly computeWh: number;
  readonly batteryPercent: number | undefined;
}

export interface SiteSimulation {
  readonly slots: readonly Slot[];
  /** The unbroken periods of training, in order. */
  readonly spans: readonly { readonly fromMs: number; readonly untilMs: number }[];
  readonly trainedHours: number;
  readonly starts: number;
  readonly computeWh: { readonly pv: number; readonly battery: number; readonly grid: number };
  /** The moment with the most solar power beyond the household's use, and what the policy decided then. */
  readonly best?:
    | { readonly atMs: number; readonly pvW: number; readonly loadW: number; readonly standing: ExplainedStatus }
    | undefined;
}

export { assumedCloudFactor };

/** Grid carbon intensity in g/kWh: from the site file, or the world average if the file names a service. */
export const assumedIntensity = ({ grid: { intensity } }: Site): number =>
  intensity.kind === 'constant' ? intensity.gPerKWh : WORLD_AVERAGE_G_PER_KWH;

/** Whether meters show the home's solar surplus. Otherwise the policy follows estimates. */
export const hasMeter = (site: Site): boolean => showsSurplus((quantity) => measures(site, quantity));

/** Whether the policy estimates the battery's power, as in `MeasuredSite`. */
export const isBatteryEstimated = (site: Site): boolean =>
  site.battery !== undefined && !measures(site, 'grid-power') && !measures(site, 'battery-power');

/** The policy's view of a home whose battery it estimates. */
function unmetered(site: Site, weatherAt: WeatherAt): (actual: SiteNow, nowMs: number) => SiteNow {
  const plant = plantOf(site);
  // The simulation has no weather service, so its margin is that of a constant cloud factor.
  const weather = { kind: 'clear-sky', cloudFactor: assumedCloudFactor(site) } as const;
  const battery = new BatteryEstimate({ ...site, weather }, (atMs) => plant && modelledPvW(plant, weatherAt, atMs));
  const [isPvMeasured, isChargeMeasured] = [measures(site, 'pv-power'), measures(site, 'battery-charge')];
  return ({ power: { pvW = 0, loadW = 0, computeW }, ...now }, nowMs) => {
    const batteryPercent = isChargeMeasured ? now.batteryPercent : undefined;
    const powers = { pvW, loadW, computeW: computeW > site.machine.idleW ? computeW : 0, isPvMeasured };
    const estimatedBattery = battery.at(nowMs, powers, batteryPercent);
    return { ...now, power: { pvW, loadW, computeW }, batteryPercent, estimatedBattery };
  };
}

/**
 * Simulates a site's energy policy over a time range, with an average household and a fixed cloud factor. The
 * simulation starts a day early with a half-full battery, so that the initial charge does not matter.
 */
export function simulateSite(site: Site, fromMs: number, toMs: number): SiteSimulation {
  const cloudFactor = assumedCloudFactor(site);
  const around = {
    weatherAt: assumedWeather(site, cloudFactor),
    intensityGPerKWh: () => assumedIntensity(site),
  };
  const startMs = fromMs - 24 * 60 * MINUTE_MS;
  const slots: {
    fromMs: number;
    pvW: number;
    loadW: number;
    trains: number;
    sunWh: number;
    computeWh: number;
    n: number;
    batteryPercent: number | undefined;
  }[] = [];
  const computeWh = { pv: 0, battery: 0, grid: 0 };
  let seen: HomeSpan | undefined;
  const estimate = isBatteryEstimated(site) ? unmetered(site, around.weatherAt) : undefined;
  // Training on spare solar power starts before the battery is full, and then slows its charging.
  const wired = estimate === undefined ? site : { ...site, policy: { ...site.policy, batteryFirst: false } };
  const home = new SimulatedHome(wired, startMs, around, (span) => {
    seen = span;
    if (span.fromMs < fromMs) return;
    computeWh.pv += span.flows.pvToComputeWh;
    computeWh.battery += span.flows.batteryToComputeWh;
    computeWh.grid += span.flows.gridToComputeWh;
  });
  const modelled = measures(site, 'grid-power')
    ? undefined
    : { pv: !measures(site, 'pv-power'), load: !measures(site, 'load-power') };
  let memory = newMemory(startMs);
  let powerW = 0;
  let starts = 0;
  const spans: { fromMs: number; untilMs: number }[] = [];
  let best: SiteSimulation['best'];
  for (let nowMs = startMs; nowMs < toMs; nowMs += STEP_MS) {
    // User activity and grid signals cannot be predicted, so they are left out.
    const actual = home.now(nowMs, Math.max(site.machine.idleW, powerW));
    const now = { ...(estimate?.(actual, nowMs) ?? actual), modelled };
    if (modelled !== undefined) now.power = { ...now.power, gridW: undefined };
    const decision = decide(now, {}, { policy: site.policy, timeZone: site.location.timeZone }, memory, nowMs);
    memory = decision.memory;
    if (nowMs >= fromMs && powerW === 0 && decision.powerW > 0) starts++;
    ({ powerW } = decision);
    const before = { ...computeWh };
    home.advance(nowMs + STEP_MS, powerW);
    if (nowMs < fromMs) continue;
    if (powerW > 0 && spans.at(-1)?.untilMs !== nowMs) spans.push({ fromMs: nowMs, untilMs: nowMs });
    if (powerW > 0) spans.at(-1)!.untilMs += STEP_MS;
    const { pvW, loadW } = seen!;
    // Prefer any daylight moment to the night, when the household load is lowest.
    const isBetter = best === undefined || (best.pvW > 0 === pvW > 0 ? pvW - loadW > best.pvW - best.loadW : pvW > 0);
    if (isBetter) best = { atMs: nowMs, pvW, loadW, standing: decision.standing };
    const slotMs = Math.floor(nowMs / SLOT_MS) * SLOT_MS;
    if (slots.at(-1)?.fromMs !== slotMs)
      slots.push({
        fromMs: slotMs,
        pvW: 0,
        loadW: 0,
        trains: 0,
        sunWh: 0,
        computeWh: 0,
        n: 0,
        batteryPercent: undefined,
      });
    const slot = slots.at(-1)!;
    slot.n++;
    slot.pvW += seen!.pvW;
    slot.loadW += seen!.loadW;
    slot.trains += powerW > 0 ? 1 : 0;
    const slotSunWh = computeWh.pv - before.pv + computeWh.battery - before.battery;
    slot.sunWh += slotSunWh;
    slot.computeWh += slotSunWh + computeWh.grid - before.grid;
    slot.batteryPercent = home.batteryPercent;
  }
  const mean = slots.map(({ n, pvW, loadW, trains, ...slot }) => ({
    ...slot,
    pvW: pvW / n,
    loadW: loadW / n,
    trains: trains / n,
  }));
  return {
    slots: mean,
    spans,
    // Count steps, since the first and last slot may be partial.
    trainedHours: slots.reduce((sum, { trains }) => sum + (trains * STEP_MS) / 3_600_000, 0),
    starts,
    computeWh,
    best,
  };
}
