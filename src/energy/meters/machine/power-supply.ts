import { type SysfsDevice, sysfsDevices } from './sysfs.ts';

/** AC power and battery status from Linux's sysfs (kernel documentation, ABI/testing/sysfs-class-power). */
export interface PowerSupply {
  /** Whether the machine is on AC power; undefined if not reported, as on most desktops. */
  readonly mains: boolean | undefined;
  /** Combined state of charge of all batteries, %. */
  readonly chargePercent: number | undefined;
  /** Power draw of the whole machine while it runs on battery, W. */
  readonly dischargeW: number | undefined;
}

export function readPowerSupply(root: string): PowerSupply {
  // A mouse or a headset has a battery too, with the scope "Device".
  const supplies = sysfsDevices(root, 'power_supply').filter(({ text }) => text('scope') !== 'Device');
  const isBattery = ({ text }: SysfsDevice): boolean => ['Battery', 'UPS'].includes(text('type') ?? '');
  const batteries = supplies.filter((each) => isBattery(each) && each.number('present') !== 0);
  // Every other type is a charger: Mains, Wireless, USB, and USB_PD and its like in older kernels.
  const chargers = supplies.filter((each) => !isBattery(each)).flatMap(({ number }) => number('online') ?? []);
  const discharging = batteries.filter(({ text }) => text('status') === 'Discharging');

  let mains: boolean | undefined;
  if (chargers.some((online) => online > 0)) mains = true;
  // A desktop lists unused USB-C ports as offline chargers, so offline chargers matter only if there is a battery.
  else if (chargers.length > 0 && batteries.length > 0)
    mains = discharging.length === 0 && batteries.some(({ text }) => text('status') === 'Charging');

  const watts = discharging.map(batteryWatts);
  // A battery that helps a weak charger gives only part of the machine's power, as does one battery of two.
  const isWhole = mains !== true && watts.length > 0 && watts.every((each) => each > 0);
  return {
    mains,
    chargePercent: combinedCharge(batteries),
    dischargeW: isWhole ? watts.reduce((sum, each) => sum + each, 0) : undefined,
  };
}

/** From µW, or µA × µV; some drivers report a discharge as negative. 0 when it is not reported. */
function batteryWatts({ number }: SysfsDevice): number {
  const microwatts = number('power_now') || ((number('current_now') ?? 0) * (number('voltage_now') ?? 0)) / 1e6;
  return Math.abs(microwatts) / 1e6;
}

/** In %, weighted by the batteries' sizes where all report one in the same unit. */
function combinedCharge(batteries: readonly SysfsDevice[]): number | undefined {
  const known = batteries.flatMap(({ number }) => {
    const share = (kind: string): number =>
      (number(`${kind}_now`) ?? Number.NaN) / (number(`${kind}_full`) || Number.NaN);
    const percent = [number('capacity') ?? Number.NaN, 100 * share('energy'), 100 * share('charge')].find(
      (each) => each >= 0,
    );
    // Some firmware reports a full battery as a little over 100 %.
    return percent === undefined ? [] : [{ percent: Math.min(100, percent), number }];
  });
  if (known.length === 0) return undefined;
  const size = ['energy_full', 'charge_full'].find((name) => known.every(({ number }) => (number(name) ?? 0) > 0));
  const weights = known.map(({ number }) => (size === undefined ? 1 : number(size)!));
  const total = weights.reduce((sum, weight) => sum + weight, 0);
  return known.reduce((sum, { percent }, i) => sum + percent * weights[i]!, 0) / total;
}
