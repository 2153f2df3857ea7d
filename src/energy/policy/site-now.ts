import { z } from 'zod';
import type { GridPlan } from '../../exchange/protocol/forecast.ts';
import type { Home } from '../home/index.ts';
import type { Band, Series } from '../series.ts';

/** A snapshot of a site. Unknown values are undefined, never 0. */
export interface SiteNow {
  readonly power: {
    /** PV power, ≥ 0. */
    readonly pvW?: number | undefined;
    /** Positive for import, negative for feed-in. */
    readonly gridW?: number | undefined;
    /** Positive for discharge. */
    readonly batteryW?: number | undefined;
    /** Household load, excluding this machine. */
    readonly loadW?: number | undefined;
    readonly computeW: number;
    /** PV power curtailed by the feed-in limit. */
    readonly curtailedW?: number | undefined;
  };
  /** Without a grid meter: which of `pvW` and `loadW` are modelled. Training keeps a margin for their error. */
  readonly modelled?: { readonly pv: boolean; readonly load: boolean } | undefined;
  /** Set by simulators that know `curtailedW`. At a real site it is an estimate, so mode `waste` probes instead. */
  readonly isCurtailmentExact?: boolean | undefined;
  readonly batteryPercent?: number | undefined;
  /** Set if no meter reports the power of the battery or the grid. It can delay training, but never allows any. */
  readonly estimatedBattery?: EstimatedBattery | undefined;
  /** How long the battery alone can supply the average household load. */
  readonly batteryLastsHours?: number | undefined;
  /** Battery reserve: the owner's setting, 100 in an outage, 0 without a battery. */
  readonly reservePercent: number;
  readonly isGridConnected: boolean;
  /** Static parameters of the battery and the grid connection. */
  readonly home?: Home | undefined;
  /** The machine's idle power, and its minimum and maximum training power. */
  readonly machine: { readonly idleW: number; readonly leastW: number; readonly mostW: number };
  readonly temperatureC?: number | undefined;
  /** The hottest GPU or CPU. */
  readonly deviceTemperatureC?: number | undefined;
  /** The program that last competed with training for the GPU, and when, Unix ms. */
  readonly otherGpuUse?: { readonly program: string; readonly atMs: number } | undefined;
  /** Time of the last user input, Unix ms. */
  readonly idleSinceMs?: number | undefined;
  /** Why the desktop's idle time is unknown. The owner then counts as present. */
  readonly idleProblem?: string | undefined;
  readonly intensityGPerKWh?: number | undefined;
  readonly pricePerKWh?: number | undefined;
  readonly vehicles?: readonly Vehicle[] | undefined;
  /** Whether the home's energy manager reports a low grid price and is itself charging from the grid. */
  readonly isCheapNow?: boolean | undefined;
  readonly dataThisMonthBytes: number;
  /** External power limits. The strictest applies. */
  readonly signals: readonly Signal[];
  /** The owner's latest manual command. */
  readonly override: Override | null;
  /** The coordinator's schedule for this site's grid use, if any. */
  readonly plan?: GridPlan | undefined;
  /** A required meter that has stopped reporting, and since when. */
  readonly silentMeter?: { readonly name: string; readonly sinceMs: number } | undefined;
}

export interface EstimatedBattery {
  readonly percent: number;
  /** Positive for discharge. */
  readonly powerW: number;
  /** Outside these periods, the battery may need all of the surplus. Undefined if the charge rests on a measurement. */
  readonly spare?: readonly Period[] | undefined;
  /** Whether the present is outside them. */
  readonly mayNeedSun?: boolean | undefined;
}

export interface Period {
  readonly fromMs: number;
  readonly untilMs: number;
}

/** An electric vehicle or other evcc load that has priority over training. */
export interface Vehicle {
  readonly name: string;
  /** Minimum power that the vehicle needs to start charging, W; 0 while it is charging. */
  readonly leastW: number;
  /** Additional charging power that the vehicle could use, W. */
  readonly moreW: number;
}

/** A power limit from a home energy manager or a grid operator's demand response event. */
export interface Signal {
  /** Name of the source, shown to the owner. */
  readonly from: string;
  /** Power limit of the machine; 0 stops it. With `of: 'home'`, the grid import limit of the whole home. */
  readonly limitW: number;
  readonly of?: 'home' | undefined;
  /** End of the limit, Unix ms; null if it lasts until revoked. */
  readonly untilMs: number | null;
}

export interface Override {
  /** `drain` uploads the current update, then pauses. `resume` ignores the surplus, but not the hard rules. */
  readonly kind: 'pause' | 'resume' | 'drain';
  readonly untilMs: number | null;
}

/** Forecasts for a site. Powers are in W and ≥ 0; unavailable forecasts are omitted. */
export interface SiteForecast {
  readonly pvW?: Band;
  readonly loadW?: Series;
  readonly intensityGPerKWh?: Series;
  readonly pricePerKWh?: Series;
}

const ms = z.number().min(0).max(8.64e15);

const powerW = z.number().min(0).max(1e9);

/** State of the search for curtailed solar power in mode `waste`. */
const probeSchema = z
  .strictObject({
    /** The power that is being tried or held, and since when. */
    powerW,
    changedMs: ms,
    /** The average shortfall just before training started. */
    offsetW: powerW,
    /** Start of the current shortfall; null while export is at its limit. */
    shortSinceMs: ms.nullable(),
    /** Recent failed probes, and the end of their backoff. */
    failures: z.int().min(0).max(100),
    retryMs: ms,
    /** Energy that training took from the grid, the battery or export. Drains by `importToleranceWh` per hour. */
    spentWh: z.number().min(0).max(1e9),
  })
  .readonly();
export type Probe = z.output<typeof probeSchema>;

/** Hysteresis state between decisions. It is persisted, so that delays and start limits survive a restart. */
export const policyMemorySchema = z
  .strictObject({
    isOn: z.boolean(),
    sinceMs: ms,
    /** Start of the current surplus (while paused) or deficit (while training); null if there is none. */
    timerSinceMs: ms.nullable(),
    /** Grid energy in Wh that training has imported beyond the policy's allowance. Decays during solar surplus. */
    importWh: z.number().min(0).max(1e9),
    /** The times at which training started within the last hour, to limit start-stop cycles. */
    startsMs: z.array(ms).max(1_000).readonly(),
    decidedMs: ms,
    probe: probeSchema.optional(),
  })
  .readonly();
export type PolicyMemory = z.output<typeof policyMemorySchema>;

/** Initial state: paused, with no minimum off time pending. */
export const newMemory = (nowMs: number): PolicyMemory => ({
  isOn: false,
  sinceMs: 0,
  timerSinceMs: null,
  importWh: 0,
  startsMs: [],
  decidedMs: nowMs,
});
