import { policySchema, type SiteForecast, type SiteNow } from '../../energy/policy/index.ts';
import { HOUR_MS } from '../../energy/series.ts';
import { modelledPvW, pvForecast } from '../../energy/site/solar.ts';
import { clearSkyWeather, type SolarPlant, solarPlant } from '../../energy/sun/index.ts';
import { type Standing, standing } from '../../protocol/standing.ts';
import { Governor, type SiteView } from '../features/energy/governor.ts';
import type { OwnerRules } from '../host.ts';

/** What a visitor allows a page to do with his device. */
export interface VisitorWishes {
  readonly isPaused: boolean;
  /** Whether it trains while the device runs on its battery, and while the page is not looked at. */
  readonly onBattery: boolean;
  readonly inBackground: boolean;
  /** Where the device is, for whoever wants to train only while the sun is up there; null: at any hour. */
  readonly sunAt: { readonly latitudeDeg: number; readonly longitudeDeg: number } | null;
  /** Share of the time that it computes, in (0, 1]. */
  readonly dutyShare: number;
}

/** What a page knows of its device. */
export interface DeviceNow {
  readonly power: 'mains' | 'battery' | 'unknown';
  readonly isHidden: boolean;
}

const TICK_MS = 1_000;
/** A device that trains, and a home around it: nobody measures them here. */
const DEVICE = { idleW: 10, leastW: 30, mostW: 60 };
const HOUSEHOLD_W = 300;
const ROOF_W = 5_000;

/**
 * Keeps a page's island to its visitor's wishes. Whether the sun is up decides the same code as for a home with panels (`energy/policy`), for a usual roof under a
 * clear sky: no browser knows of a meter.
 */
export class VisitorRules implements OwnerRules {
  readonly #timeZone: string;
  readonly #nowMs: () => number;
  readonly #watchers: (() => void)[] = [];
  readonly #timer: ReturnType<typeof setInterval>;
  #wishes: VisitorWishes;
  #device: DeviceNow;
  #sun: Governor | undefined;
  #rest: Standing | null;

  /** @param nowMs Unix time */
  constructor(wishes: VisitorWishes, device: DeviceNow, timeZone: string, nowMs: () => number) {
    this.#timeZone = timeZone;
    this.#nowMs = nowMs;
    this.#wishes = wishes;
    this.#device = device;
    this.#sun = this.#governor();
    this.#rest = this.#decide();
    this.#timer = setInterval(() => {
      this.#sun?.tick();
      this.#look();
    }, TICK_MS);
  }

  get rest(): Standing | null {
    return this.#rest;
  }

  get dutyShare(): number {
    return this.#wishes.dutyShare;
  }

  watch(changed: () => void): void {
    this.#watchers.push(changed);
  }

  wish(wishes: VisitorWishes): void {
    const before = this.#wishes.sunAt;
    this.#wishes = wishes;
    if (JSON.stringify(before) !== JSON.stringify(wishes.sunAt)) this.#sun = this.#governor();
    this.#look();
  }

  see(device: DeviceNow): void {
    this.#device = device;
    this.#look();
  }

  close(): void {
    clearInterval(this.#timer);
  }

  #look(): void {
    const rest = this.#decide();
    if (JSON.stringify(rest) === JSON.stringify(this.#rest)) return;
    this.#rest = rest;
    for (const changed of this.#watchers) changed();
  }

  #decide(): Standing | null {
    const { isPaused, onBattery, inBackground } = this.#wishes;
    const { power, isHidden } = this.#device;
    if (isPaused) return standing('away', 'paused-by-owner', 'Paused by you until you resume it.', 'Press Resume.');
    if (power === 'battery' && !onBattery)
      return standing('away', 'on-battery', 'Your device runs on its battery.', 'Plug it in, or allow the battery.');
    if (isHidden && !inBackground)
      return standing('away', 'in-background', 'You look at another page.', 'Come back, or allow the background.');
    return this.#sun?.rest ?? null;
  }

  #governor(): Governor | undefined {
    const { sunAt } = this.#wishes;
    if (sunAt === null) return undefined;
    // The visitor waits for an answer, and no panel of his is switched: nothing is delayed.
    const policy = policySchema.parse({ mode: 'sun', startDelayS: 0, minOnMinutes: 0, minOffMinutes: 0 });
    return new Governor({ view: usualHome(sunAt), policy, timeZone: this.#timeZone, nowMs: this.#nowMs });
  }
}

function usualHome(sunAt: NonNullable<VisitorWishes['sunAt']>): SiteView {
  const place = { ...sunAt, altitudeM: 0 };
  const plant: SolarPlant = solarPlant(place, {
    arrays: [{ peakW: ROOF_W, tiltDeg: 25, azimuthDeg: place.latitudeDeg < 0 ? 0 : 180, mounting: 'roof' }],
    inverterW: ROOF_W,
  });
  const weatherAt = (atMs: number) => clearSkyWeather(place, atMs, 15, 2, 1);
  let forecast: { readonly atMs: number; readonly is: SiteForecast } | undefined;
  return {
    now: (nowMs, computeW): SiteNow => ({
      power: { pvW: modelledPvW(plant, weatherAt, nowMs) ?? 0, loadW: HOUSEHOLD_W, computeW },
      reservePercent: 0,
      isGridConnected: true,
      machine: DEVICE,
      dataThisMonthBytes: 0,
      signals: [],
      override: null,
    }),
    forecast(nowMs) {
      if (forecast === undefined || nowMs - forecast.atMs > HOUR_MS)
        forecast = {
          atMs: nowMs,
          is: {
            pvW: pvForecast(plant, weatherAt, nowMs, 36, { quality: 'assumed', method: 'a usual roof, a clear sky' }),
          },
        };
      return forecast.is;
    },
  };
}
