import { totalmem } from 'node:os';
import { LIFECYCLE_G_PER_KWH } from '../../../energy/accounting/index.ts';
import type { Override } from '../../../energy/policy/index.ts';
import { DATA_CACHE_SHARE } from '../../../energy/provider/run-state/provider-run.ts';
import { expectedSlots } from '../../../energy/provider/setup/day-forecast.ts';
import {
  assumedIntensity,
  type SiteSimulation,
  SLOT_MS,
  type Slot,
  STEP_MS,
  simulateSite,
} from '../../../energy/provider/setup/simulate-site.ts';
import type { Site } from '../../../energy/site/site-schema.ts';
import { publishedOffer } from '../../../market/agents/provider/published-offer.ts';
import { formatCredits } from '../../../market/core/ledger/money.ts';
import { type Prices, usualPriceMicro } from '../../../market/core/matching/pricing.ts';
import type { OfferTerms, Window } from '../../../market/core/model/terms.ts';
import { flopPerTokenOf } from '../../../market/core/model/throughput.ts';
import { physicalMemoryBytes } from '../../../ml/engine/machine-memory.ts';
import { BENCHMARK_PARAMETERS } from '../../../ml/engine-choice/benchmark.ts';

/** Builds a home's market offer from its measured speed and the hours that its energy policy is expected to allow. */

const AHEAD_DAYS = 2;
const AHEAD_MS = AHEAD_DAYS * 24 * 3_600_000;
/** A half-hour slot belongs to a window only if the machine trains for at least this fraction of it. */
const MIN_TRAINING_SHARE = 0.5;

export interface Machine {
  /** This machine's training throughput on the benchmark model. */
  readonly tokensPerS: number;
  readonly speeds?: OfferTerms['speeds'];
  readonly accelerator: string | null;
  readonly acceleratorDetails?: Pick<OfferTerms, 'acceleratorVendor' | 'acceleratorCount' | 'acceleratorMemoryGB'>;
  /** Whether its islands choose among the plans of `gpu-plans.ts`. */
  readonly plansGpuMemory?: boolean;
  readonly prices: Prices;
  readonly region: string | null;
  /** The uplink bandwidth as stated by the owner, not measured. */
  readonly uplinkMbitPerS: number | null;
  readonly attributes: OfferTerms['attributes'];
}

/** @returns undefined if the machine is not expected to train in the next two days */
export function offerOf(site: Site, machine: Machine, nowMs: number): OfferTerms | undefined {
  // Steps on the clock's grid find the same edges at every refresh.
  const fromMs = nowMs - (nowMs % STEP_MS);
  const simulated = simulateSite(site, fromMs, fromMs + AHEAD_MS);
  const ahead = { ...simulated, slots: expectedSlots(site, simulated) };
  const { prices, accelerator, tokensPerS, speeds, region, uplinkMbitPerS, attributes } = machine;
  const { gPerKWh, perHourMicro } = termsOf(site, prices, ahead.slots);
  const isAlways = site.policy.mode === 'always' && ahead.slots.every(({ trains }) => trains > MIN_TRAINING_SHARE);
  const windows = isAlways ? [] : windowsOf(ahead, (slots) => termsOf(site, prices, slots));
  if (!isAlways && windows.length === 0) return undefined;
  return {
    name: site.name,
    islands: 1,
    flopPerS: Math.max(1, Math.round(tokensPerS * flopPerTokenOf(BENCHMARK_PARAMETERS))),
    ...(speeds === undefined ? {} : { speeds }),
    memoryGB: Math.round(totalmem() / 1e9),
    accelerator,
    ...machine.acceleratorDetails,
    ...(machine.plansGpuMemory === true && {
      gpuHost: {
        memoryGB: Math.floor(physicalMemoryBytes() / 1e8) / 10,
        diskGB: (1 - DATA_CACHE_SHARE) * site.machine.diskGB,
      },
    }),
    uplinkMbitPerS,
    region: region ?? site.grid.zone ?? null,
    attributes,
    watts: site.machine.trainW,
    perHourMicro,
    gPerKWh,
    windows,
  };
}

/** The part of an offer that remains while the owner has paused or is draining the machine. */
export function outsideOwnersPause(
  terms: OfferTerms | undefined,
  override: Override | null,
  nowMs: number,
): OfferTerms | undefined {
  if (override === null || override.kind === 'resume') return terms;
  if (override.untilMs === null) return undefined;
  return override.untilMs <= nowMs ? terms : (publishedOffer(terms, override.untilMs / 1000, 0) ?? undefined);
}

/** The hourly price and carbon intensity, which depend on the power source. */
type Terms = Pick<Window, 'perHourMicro' | 'gPerKWh'>;

function termsOf(site: Site, prices: Prices, slots: readonly Slot[]): Terms {
  const sum = (of: (slot: Slot) => number): number => slots.reduce((all, slot) => all + of(slot), 0);
  const computeWh = sum((slot) => slot.computeWh);
  const sunShare = computeWh === 0 ? 0 : sum(({ sunWh }) => sunWh) / computeWh;
  const gPerKWh = sunShare * LIFECYCLE_G_PER_KWH['solar-rooftop'] + (1 - sunShare) * assumedIntensity(site);
  const perHourMicro = usualPriceMicro(prices, { powerW: site.machine.trainW, sunShare });
  return { perHourMicro, gPerKWh: Math.round(gPerKWh) };
}

/** Groups consecutive training slots into availability windows, which begin and end when the training does. */
function windowsOf({ slots, spans }: SiteSimulation, terms: (slots: readonly Slot[]) => Terms): Window[] {
  const runs: Slot[][] = [];
  for (const slot of slots) {
    if (slot.trains < MIN_TRAINING_SHARE) continue;
    const last = runs.at(-1);
    if (last?.at(-1)?.fromMs === slot.fromMs - SLOT_MS) last.push(slot);
    else runs.push([slot]);
  }
  return runs.map((run) => {
    const own = spans.filter(
      ({ fromMs, untilMs }) => untilMs > run[0]!.fromMs && fromMs < run.at(-1)!.fromMs + SLOT_MS,
    );
    const [{ fromMs }, { untilMs }] = [own[0]!, own.at(-1)!];
    const trainedMs = own.reduce((sum, span) => sum + span.untilMs - span.fromMs, 0);
    return {
      fromS: fromMs / 1000,
      untilS: untilMs / 1000,
      islands: 1,
      chance: trainedMs / (untilMs - fromMs),
      ...terms(run),
    };
  });
}

/** Describes the expected daily earnings (utilization × price) and energy use. */
export function earnings(
  { windows, perHourMicro, watts }: OfferTerms,
  { offered, rented }: { readonly offered: number; readonly rented: number },
): string {
  const hours =
    windows.length === 0
      ? 24
      : windows.reduce((sum, { fromS, untilS, chance }) => sum + ((untilS - fromS) / 3_600) * chance, 0) / AHEAD_DAYS;
  // Include this machine in the market's supply when estimating the fraction that is rented.
  const share = rented / (Math.max(offered, rented) + 1);
  const aDay = (part: number): string => `${formatCredits(Math.round(part * hours * perHourMicro))} credits`;
  const power = `${((hours * watts) / 1_000).toFixed(1)} kWh`;
  const now =
    rented === 0
      ? 'this market has no active leases now'
      : `${aDay(share)} at this market's current utilization (${Math.round(100 * share)} %)`;
  return `expected training time: ${hours.toFixed(1)} h a day, earning at most ${aDay(1)} for ${power}; ${now}`;
}
