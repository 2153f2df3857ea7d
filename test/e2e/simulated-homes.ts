/**
 * Five simulated homes on the equator at the equinox, when the sun is up from about 06:00 to 18:00 UTC. Solar power is
 * constant between whole hours, so the hours of training follow by hand. The household uses 400 W. With `provide`'s
 * defaults the machine draws 40 W when idle and 200 W at most, and needs a surplus of 120 W to train.
 *
 * Field names: Fronius Solar API V1, Shelly Gen2+ `Switch.GetStatus`, and evcc's `/api/state`.
 */

export const HOUSEHOLD_W = 400;

/** Import and discharge are positive. */
export interface Flows {
  readonly hour: number;
  readonly pvW: number;
  /** Household and machine. */
  readonly loadW: number;
  readonly carW: number;
  readonly gridW: number;
  readonly batteryW: number;
  readonly batteryPercent: number;
}

export interface Home {
  readonly title: string;
  readonly name: string;
  /** Solar power starting at each of these hours; 0 W before the first. */
  readonly sun: readonly (readonly [fromHour: number, pvW: number])[];
  /** Half full at midnight. */
  readonly batteryWh?: number;
  readonly carW?: (hour: number, surplusW: number) => number;
  /** Each device's response; undefined while it is unreachable. */
  readonly devices: readonly ((flows: Flows) => unknown)[];
  readonly options: (hosts: readonly string[]) => readonly string[];
  readonly mode: string;
  readonly trainingHours: readonly (readonly [from: number, to: number])[];
  /** The expected reason for not training, by hour. */
  readonly reasons: Readonly<Record<number, string>>;
}

const fronius = (site: object, inverter: object = {}) => ({
  Body: {
    Data: {
      Site: { P_PV: null, P_Grid: null, P_Load: null, P_Akku: null, ...site },
      Inverters: { 1: { DT: 1, ...inverter } },
    },
  },
  Head: { Status: { Code: 0 } },
});

const froniusHybrid = ({ pvW, gridW, loadW, batteryW, batteryPercent }: Flows) =>
  fronius({ P_PV: pvW || null, P_Grid: gridW, P_Load: -loadW, P_Akku: batteryW }, { SOC: batteryPercent });

const froniusMeters = (hosts: readonly string[]): readonly string[] =>
  hosts.flatMap((host) => ['--meter', `fronius,host=${host}`]);

/** One phase, 6 to 16 A. */
const CAR_W = { min: 1_380, max: 3_680 };
const CAR_LEAVES_AT = 14;

/**
 * The 5 kWh battery is empty by 06:00 and then charges with 3,000 W from 09:00. It reaches 60 %, where training starts,
 * at 10:00. From 17:00 it supplies 600 W, and falls from 100 % to 30 % in 5 h 50 min.
 */
const BATTERY_DAY = {
  sun: [
    [9, 3_440],
    [17, 0],
  ],
  batteryWh: 5_000,
  mode: 'sun-and-battery',
} as const;
const BATTERY_AT_30_PERCENT = 22 + 50 / 60;

export const HOMES: readonly Home[] = [
  {
    title: 'without a battery trains in the sun, and not under a cloud',
    name: 'no-battery',
    sun: [
      [7, 450],
      [8, 3_500],
      [12, 200],
      [13, 3_500],
      [17, 0],
    ],
    devices: [({ pvW, gridW, loadW }) => fronius({ P_PV: pvW || null, P_Grid: gridW, P_Load: -loadW })],
    options: froniusMeters,
    mode: 'sun',
    trainingHours: [
      [8, 12],
      [13, 17],
    ],
    reasons: { 3: 'no-sun', 7.5: 'no-sun', 12.5: 'no-sun', 21: 'no-sun' },
  },
  {
    title: 'with a battery charges it first, and trains into the night until 30 %',
    name: 'battery',
    ...BATTERY_DAY,
    devices: [froniusHybrid],
    options: froniusMeters,
    trainingHours: [[10, BATTERY_AT_30_PERCENT]],
    reasons: { 3: 'no-sun', 9.5: 'no-sun', 23.5: 'no-sun' },
  },
  {
    title: 'with balcony panels trains while they cover household and machine',
    name: 'balcony',
    sun: [
      [8, 420],
      [11, 750],
      [15, 300],
      [17, 0],
    ],
    devices: [({ pvW }) => ({ id: 0, output: true, apower: -pvW })],
    options: ([host]) => ['--meter', `shelly-plug,host=${host},quantity=pv-power`],
    mode: 'sun',
    trainingHours: [[11, 15]],
    reasons: { 3: 'no-sun', 10: 'no-sun', 16: 'no-sun' },
  },
  {
    title: 'with evcc trains on a surplus too small for the car, and after the car has left',
    name: 'car',
    sun: [
      [7, 900],
      [9, 3_500],
      [17, 0],
    ],
    carW: (hour, surplusW) => (hour < CAR_LEAVES_AT && surplusW >= CAR_W.min ? Math.min(CAR_W.max, surplusW) : 0),
    devices: [
      ({ hour, pvW, gridW, loadW, carW }) => ({
        pvPower: pvW,
        grid: { power: gridW },
        battery: null,
        homePower: loadW,
        loadpoints: [
          {
            title: 'Garage',
            mode: 'smart',
            connected: hour < CAR_LEAVES_AT,
            enabled: carW > 0,
            charging: carW > 0,
            chargePower: carW,
            offeredCurrent: carW / 230,
            phasesActive: 1,
            minCurrent: 6,
            maxCurrent: 16,
          },
        ],
      }),
    ],
    options: ([host]) => ['--evcc', host!],
    mode: 'sun',
    trainingHours: [
      [7, 9],
      [CAR_LEAVES_AT, 17],
    ],
    reasons: { 3: 'no-sun', 11: 'no-sun', 21: 'no-sun' },
  },
  {
    title: 'whose inverter sleeps at night trains from the battery, but stops if it is silent by day',
    name: 'sleeping',
    ...BATTERY_DAY,
    devices: [
      (flows) => froniusHybrid({ ...flows, pvW: 0 }),
      ({ hour, pvW }) => (hour < 6 || hour >= 18 || (hour >= 13 && hour < 14) ? undefined : fronius({ P_PV: pvW })),
    ],
    options: froniusMeters,
    trainingHours: [
      [10, 13],
      [14, BATTERY_AT_30_PERCENT],
    ],
    reasons: { 3: 'no-sun', 13.5: 'meter-silent', 23.5: 'no-sun' },
  },
];

/** The home's power flows at one moment. The battery takes any surplus and covers any deficit, within its capacity. */
export function flowsOf(home: Home, hour: number, machineW: number, storedWh: number): Flows {
  // A meter whose values never change counts as frozen.
  const noiseW = Math.sin(100 * hour);
  const sunW = home.sun.findLast(([from]) => from <= hour)?.[1] ?? 0;
  const pvW = sunW === 0 ? 0 : sunW + noiseW;
  const loadW = HOUSEHOLD_W + machineW - noiseW;
  const carW = home.carW?.(hour, pvW - loadW) ?? 0;
  const deficitW = loadW + carW - pvW;
  const { batteryWh = 0 } = home;
  const batteryW = (deficitW > 0 ? storedWh > 0 : storedWh < batteryWh) ? deficitW : 0;
  const batteryPercent = batteryWh === 0 ? 0 : (100 * storedWh) / batteryWh;
  return { hour, pvW, loadW, carW, gridW: deficitW - batteryW, batteryW, batteryPercent };
}
