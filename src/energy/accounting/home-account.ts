import { ALL_SOURCES, balance, type Home, type HomeStep } from '../home/balance.ts';
import type { Battery, BatteryState } from '../home/battery.ts';
import type { AverageIntensity } from './intensity.ts';
import { type MeasuredHome, splitMeasured } from './measured-split.ts';
import { type Flows, type RecordMetadata, sourcesOf } from './record.ts';
import { anchored, type StoredCarbon, storedAt } from './stored-carbon.ts';

/**
 * State carried between intervals: the actual home, and `shadow`, the counterfactual home without compute. Both use the
 * same battery model, so model errors cancel in their difference.
 */
export interface HomeAccount {
  readonly actual: BatteryState;
  readonly shadow: BatteryState;
  readonly stored: StoredCarbon;
}

/** @param average grid intensity, assumed for the battery's initial charge */
export const openAccount = (energyWh: number, average: AverageIntensity): HomeAccount => ({
  actual: { energyWh },
  shadow: { energyWh },
  stored: storedAt(energyWh, average.gPerKWh),
});

export interface MeteredStep {
  /** `computeW` is the machine's metered or modelled power. The per-source amounts add up to it. */
  readonly step: HomeStep;
  /** Readings of the home's meters, if any. They determine the split by source, PV power and household load. */
  readonly measured?: MeasuredHome;
}

export interface IntervalInput extends RecordMetadata {
  readonly step: Omit<HomeStep, 'hours'>;
  readonly measured?: MeasuredHome;
  /** Measured battery energy at the start of the interval. */
  readonly measuredBatteryWh?: number;
}

/** A time step of a grid-only machine. */
export const gridStep = (computeW: number): IntervalInput['step'] => ({
  pvW: 0,
  loadW: 0,
  computeW,
  computeMayUse: ALL_SOURCES,
  pvOrder: 'compute-first',
  gridChargeW: 0,
  gridConnected: true,
});

/** The account after an interval. Battery energy comes from the model; stored carbon follows the meters, if any. */
export const accountAfter = ({ actual, shadow }: Flows, { energyWh, grams }: StoredCarbon): HomeAccount => ({
  actual: { energyWh: actual.energyWh },
  shadow: { energyWh: shadow.energyWh },
  stored: { energyWh, grams },
});

export function flowsOf(
  home: Home,
  before: Pick<HomeAccount, 'actual' | 'shadow'>,
  { step: asked, measured }: MeteredStep,
): Flows {
  const { hours } = asked;
  const split = measured === undefined ? undefined : splitMeasured(measured, asked.computeW * hours);
  const step =
    measured === undefined || split === undefined
      ? asked
      : { ...asked, pvW: measured.pvWh / hours, loadW: split.householdWh / hours };
  const actual = balance(home, before.actual, step);
  const shadow = balance(home, before.shadow, { ...step, computeW: 0 });
  if (measured === undefined || split === undefined) return { actual, shadow, sources: sourcesOf(actual) };
  const { householdWh: _, ...sources } = split;
  return { actual, shadow, sources: { ...sources, dischargeWh: measured.dischargeWh } };
}

/** Resets battery energy to the measured value, keeping the counterfactual battery's offset from it. */
export function withMeter(
  account: HomeAccount,
  battery: Battery,
  measuredWh: number | undefined,
  average: AverageIntensity,
): HomeAccount {
  if (measuredWh === undefined) return account;
  const debtWh = account.shadow.energyWh - account.actual.energyWh;
  return {
    actual: { energyWh: measuredWh },
    shadow: { energyWh: Math.min(battery.capacityWh, Math.max(0, measuredWh + debtWh)) },
    stored: anchored(account.stored, measuredWh, average.gPerKWh),
  };
}
