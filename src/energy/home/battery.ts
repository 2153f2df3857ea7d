import { HelioError } from '../../util/errors.ts';
import { checkNumber, WATTS } from './check.ts';

/** Nameplate data of a home battery. Efficiencies are between the AC side and the stored energy. */
export interface Battery {
  /** Usable capacity; 0 for no battery. */
  readonly capacityWh: number;
  readonly maxChargeW: number;
  readonly maxDischargeW: number;
  /** In (0, 1]. */
  readonly chargeEfficiency: number;
  /** In (0, 1]. */
  readonly dischargeEfficiency: number;
}

export interface BatteryState {
  /** Stored energy, before discharge losses. */
  readonly energyWh: number;
}

export const NO_BATTERY: Battery = {
  capacityWh: 0,
  maxChargeW: 0,
  maxDischargeW: 0,
  chargeEfficiency: 1,
  dischargeEfficiency: 1,
};

const CAPACITY = {
  min: 0,
  max: 1e9,
  unit: 'Wh',
  remedy: 'Give the usable capacity in Wh: 10000 for 10 kWh, 0 for none.',
};
const EFFICIENCY = { min: 0.01, max: 1, unit: '(a share)', remedy: 'Give a share: 0.95 where 5 % are lost.' };

/**
 * @param roundTripEfficiency split equally between charging and discharging, because data sheets give only the product
 * @throws HelioError HELIO-1010
 */
export function batteryOf(
  capacityWh: number,
  chargeW: number,
  dischargeW: number,
  roundTripEfficiency: number,
): Battery {
  checkNumber('roundTripEfficiency', roundTripEfficiency, EFFICIENCY);
  const oneWay = Math.sqrt(roundTripEfficiency);
  const battery = {
    capacityWh,
    maxChargeW: chargeW,
    maxDischargeW: dischargeW,
    chargeEfficiency: oneWay,
    dischargeEfficiency: oneWay,
  };
  checkBattery(battery);
  return battery;
}

/** @throws HelioError HELIO-1010 naming the first invalid value */
export function checkBattery(battery: Battery): void {
  checkNumber('capacityWh', battery.capacityWh, CAPACITY);
  checkNumber('maxChargeW', battery.maxChargeW, WATTS);
  checkNumber('maxDischargeW', battery.maxDischargeW, WATTS);
  checkNumber('chargeEfficiency', battery.chargeEfficiency, EFFICIENCY);
  checkNumber('dischargeEfficiency', battery.dischargeEfficiency, EFFICIENCY);
}

const SLACK_WH = 1e-6;

/** @throws HelioError HELIO-1010 unless `energyWh` is between 0 and the capacity */
export function checkStored({ capacityWh }: Battery, energyWh: number): void {
  if (energyWh >= -SLACK_WH && energyWh <= capacityWh + SLACK_WH) return;
  throw new HelioError(
    'HELIO-1010',
    `The battery holds ${energyWh} Wh, which is not from 0 to its capacity of ${capacityWh} Wh.`,
    'Give the stored energy in Wh (capacity × state of charge in % / 100), and check the capacity.',
  );
}
