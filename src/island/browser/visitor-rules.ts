import { policySchema, type SiteForecast, type SiteNow } from '../../energy/policy/index.ts';
import { HOUR_MS } from '../../energy/series.ts';
import { modelledPvW, pvForecast } from '../../energy/site/solar.ts';
import { clearSkyWeather, type SolarPlant, solarPlant } from '../../energy/sun/index.ts';
import { type ExplainedStatus, explainedStatus } from '../../exchange/protocol/status.ts';
import type { OwnerRules } from '../core/platform.ts';
import { Governor, type SiteView } from '../features/energy/governor.ts';

export interface VisitorSettings {
  readonly isPaused: boolean;
  /** Whether to train on battery power, and while the tab is hidden. */
  readonly onBattery: boolean;
  readonly inBackground: boolean;
  /** Device location, to train only while the sun is up there; null to train at any hour. */
  readonly sunAt: { readonly latitudeDeg: number; readonly longitudeDeg: number } | null;
  /** Duty cycle: the fraction of time spent computing, in (0, 1]. */
  readonly dutyShare: number;
}

/** Device state that the page can observe. */
export interface DeviceNow {
  readonly power: 'mains' | 'battery' | 'unknown';
  readonly isHidden: boolean;
}

const TICK_MS = 1_000;
/** Assumed power of the device, household and solar array. A browser cannot measure them. */
const DEVICE = { idleW: 10, leastW: 30, mostW: 60 };
const HOUSEHOLD_W = 300;
const ROOF_W = 5_000;

/**
 * Pauses the browser island according to the visitor's settings. The solar setting uses the same policy code as a solar
 * home (`energy/policy`), with a typical array under a clear sky, because a browser has no meter.
 */
export class VisitorRules implements OwnerRules {
  readonly #timeZone: string;
  readonly #nowMs: () => number;
  readonly #watchers: (() => void)[] = [];
  readonly #timer: ReturnType<typeof setInterval>;
  #settings: VisitorSettings;
  #device: DeviceNow;
  #sun: Governor | undefined;
  #rest: ExplainedStatus | null;

  /** @param nowMs Unix time */
  constructor(wishes: VisitorSettings, device: DeviceNow, timeZone: string, nowMs: () => number) {
    this.#timeZone = timeZone;
    this.#nowMs = nowMs;
    this.#settings = wishes;
    this.#device = device;
    this.#sun = this.#governor();
    this.#rest = this.#decide();
    this.#timer = setInterval(() => {
      this.#sun?.tick();
      this.#update();
    }, TICK_MS);
  }

  get rest(): ExplainedStatus | null {
    return this.#rest;
  }

  get dutyShare(): number {
    return this.#settings.dutyShare;
  }

  watch(changed: () => void): void {
    this.#watchers.push(changed);
  }

  wish(wishes: VisitorSettings): void {
    const before = this.#settings.sunAt;
    this.#settings = wishes;
    if (JSON.stringify(before) !== JSON.stringify(wishes.sunAt)) this.#sun = this.#governor();
    this.#update();
  }

  see(device: DeviceNow): void {
    this.#device = device;
    this.#update();
  }

  close(): void {
    clearInterval(this.#timer);
  }

  #update(): void {
    const rest = this.#decide();
    if (JSON.stringify(rest) === JSON.stringify(this.#rest)) return;
    this.#rest = rest;
    for (const changed of this.#watchers) changed();
  }

  #decide(): ExplainedStatus | null {
    const { isPaused, onBattery, inBackground } = this.#settings;
    const { power, isHidden } = this.#device;
    if (isPaused)
      return explainedStatus('away', 'paused-by-owner', 'Paused by you until you resume it.', 'Press Resume.');
    if (power === 'battery' && !onBattery)
      return explainedStatus(
        'away',
        'on-battery',
        'Your device is running on battery power.',
        'Plug it in, or allow training on battery.',
      );
    if (isHidden && !inBackground)
      return explainedStatus(
        'away',
        'in-background',
        'This tab is in the background.',
        'Return to it, or allow background training.',
      );
    return this.#sun?.rest ?? null;
  }

  #governor(): Governor | undefined {
    const { sunAt } = this.#settings;
    if (sunAt === null) return undefined;
    // Use no start delay or minimum on/off time: the visitor expects an immediate response.
    const policy = policySchema.parse({ mode: 'sun', startDelayS: 0, minOnMinutes: 0, minOffMinutes: 0 });
    return new Governor({ view: typicalHome(sunAt), policy, timeZone: this.#timeZone, nowMs: this.#nowMs });
  }
}

function typicalHome(sunAt: NonNullable<VisitorSettings['sunAt']>): SiteView {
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
            pvW: pvForecast(plant, weatherAt, nowMs, 36, {
              quality: 'assumed',
              method: 'typical rooftop array, clear sky',
            }),
          },
        };
      return forecast.is;
    },
  };
}
