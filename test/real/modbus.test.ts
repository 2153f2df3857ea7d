import { type ChildProcess, spawn } from 'node:child_process';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { findModbusPython } from '../../scripts/install/modbus-server.mjs';
import { read, type Said } from '../energy/meters/said.ts';
import { wordsOf } from '../services/modbus-device.ts';
import { freePort, listening } from '../services/ports.ts';

/** The shipped Modbus templates against pymodbus. Install it with `node scripts/install/modbus-server.mjs`. */

type Case = readonly [title: string, template: string, device: unknown, values: Said];

const sunspec = (...models: readonly unknown[]) => ({ sunspec: models });
const swapped = (value: number) => wordsOf(value, 2).toReversed();
const NO_BATTERY = { 'battery-power': 'absent', 'battery-charge': 'absent' };
const PV = { 'pv-power': 3_456, 'pv-energy': 81_230 };
const GRID = { 'grid-power': -1_230, 'export-energy': 70_000, 'import-energy': 90_000 };

const hybrid = (chargeW: number, dischargeW: number) =>
  sunspec(
    { ID: 113, W: 3_456 - chargeW + dischargeW, WH: 99_999 },
    {
      ID: 160,
      DCW_SF: -1,
      DCWH_SF: 1,
      N: 4,
      module: [
        { ID: 1, IDStr: 'MPPT 1', DCW: 20_000, DCWH: 8_000 },
        { ID: 2, IDStr: 'MPPT 2', DCW: 14_560, DCWH: 123 },
        { ID: 3, IDStr: 'StCha 3', DCW: 10 * chargeW, DCWH: 500 },
        { ID: 4, IDStr: 'StDisCha 4', DCW: 10 * dischargeW, DCWH: 400 },
      ],
    },
    { ID: 124, WChaMax: 5_000, WChaMax_SF: 0, ChaState: 4_750, ChaState_SF: -2 },
  );

/** `total_dc_input_power` is an energy, despite its name. The two AC values include the battery. */
const HUAWEI = { input_power: 3_456, active_power: 1_400, total_dc_input_power: 81.23, accumulated_yield_energy: 75 };

const CASES: readonly Case[] = [
  ...[101, 102, 103].map(
    (ID): Case => [`model ${ID}`, 'sunspec-inverter', sunspec({ ID, W: 3_456, W_SF: 0, WH: 8_123, WH_SF: 1 }), PV],
  ),
  ...[111, 112, 113].map((ID): Case => [`model ${ID}`, 'sunspec-inverter', sunspec({ ID, W: 3_456, WH: 81_230 }), PV]),
  ['model 701', 'sunspec-inverter', sunspec({ ID: 701, W: 3_456, W_SF: 0, TotWhInj: 8_123, TotWh_SF: 1 }), PV],
  ...[103, 113].map(
    (ID): Case => [`model ${ID} asleep`, 'sunspec-inverter', sunspec({ ID }), { 'pv-power': 0, 'pv-energy': 'absent' }],
  ),
  ...[201, 202, 203, 204].map(
    (ID): Case => [
      `model ${ID}`,
      'sunspec-meter',
      sunspec({ ID, W: -123, W_SF: 1, TotWhExp: 700, TotWhImp: 900, TotWh_SF: 2 }),
      GRID,
    ],
  ),
  ...[211, 212, 213, 214].map(
    (ID): Case => [
      `model ${ID}`,
      'sunspec-meter',
      sunspec({ ID, W: -1_230, TotWhExp: 70_000, TotWhImp: 90_000 }),
      GRID,
    ],
  ),
  ['a hybrid that charges', 'sunspec-inverter', hybrid(2_000, 0), PV],
  ['a hybrid that charges', 'sunspec-battery', hybrid(2_000, 0), { 'battery-power': -2_000, 'battery-charge': 47.5 }],
  ['a hybrid that discharges', 'sunspec-battery', hybrid(0, 800), { 'battery-power': 800, 'battery-charge': 47.5 }],
  [
    'model 802',
    'sunspec-battery',
    sunspec({ ID: 802, SoC: 645, SoC_SF: -1, W: -183, W_SF: 1 }),
    { 'battery-power': -1_830, 'battery-charge': 64.5 },
  ],
  [
    'model 713',
    'sunspec-battery',
    sunspec({ ID: 713, SoC: 645, Pct_SF: -1 }),
    { 'battery-power': 'absent', 'battery-charge': 64.5 },
  ],
  [
    'with battery and meter',
    'huawei-sun2000',
    {
      huawei: {
        ...HUAWEI,
        meter_status: 1,
        power_meter_active_power: 900,
        storage_running_status: 2,
        storage_charge_discharge_power: 2_000,
        storage_state_of_capacity: 63.5,
      },
    },
    { ...PV, 'grid-power': -900, 'battery-power': -2_000, 'battery-charge': 63.5 },
  ],
  [
    'with the first battery unit only',
    'huawei-sun2000',
    {
      huawei: {
        ...HUAWEI,
        storage_unit_1_running_status: 2,
        storage_unit_1_charge_discharge_power: -700,
        storage_unit_1_state_of_capacity: 20,
      },
    },
    { ...PV, 'grid-power': 'absent', 'battery-power': 700, 'battery-charge': 20 },
  ],
  [
    'with invalid meter and battery values',
    'huawei-sun2000',
    { huawei: { ...HUAWEI, meter_status: 1, power_meter_active_power: null, storage_running_status: null } },
    { ...PV, 'grid-power': 'absent', ...NO_BATTERY },
  ],
  // The addresses below are from evcc's templates.
  ['input registers', 'sma-inverter', { input: { 30513: wordsOf(81_230, 4), 30775: wordsOf(3_456, 2) } }, PV],
  [
    'three strings and nothing else',
    'sma-hybrid',
    {
      input: {
        30773: wordsOf(1_000, 2),
        30845: wordsOf(-1, 2),
        30865: [0x8000, 0, 0x8000, 0],
        30961: wordsOf(1_000, 2),
        30967: wordsOf(1_000, 2),
      },
    },
    { 'pv-power': 3_000, 'grid-power': 'absent', ...NO_BATTERY },
  ],
  [
    'without the meter registers',
    'sungrow-inverter',
    { input: { 5003: swapped(81), 5030: swapped(3_456) } },
    { 'pv-power': 3_456, 'grid-power': 'absent', 'pv-energy': 81_000 },
  ],
  [
    'charging',
    'sungrow-hybrid',
    {
      input: {
        5016: swapped(3_456),
        13000: [3],
        13002: swapped(812),
        13009: swapped(900),
        13020: [40, 2_000, 635],
        13036: swapped(5),
        13040: swapped(5),
      },
    },
    { 'pv-power': 3_456, 'grid-power': -900, 'battery-power': -2_000, 'battery-charge': 63.5, 'pv-energy': 81_200 },
  ],
];

describe.skipIf(findModbusPython() === undefined)('Modbus templates against pymodbus', () => {
  let server: ChildProcess;
  let port: number;
  beforeAll(async () => {
    port = await freePort();
    const devices = JSON.stringify(CASES.map(([, , device]) => device));
    server = spawn(findModbusPython()!, [path.join(import.meta.dirname, 'modbus_server.py'), String(port), devices], {
      stdio: ['ignore', 'ignore', 'inherit'],
    });
    await listening(port, 100_000);
  }, 120_000);
  afterAll(() => void server.kill());

  it.each(CASES.map(([title, template, , values], i) => ({ title, template, values, unit: i + 1 })))(
    '$template: $title',
    async ({ template, unit, values }) => {
      expect(await read(template, { host: '127.0.0.1', port, unit })).toEqual(values);
    },
  );

  it('reports a unit id that the server does not have', async () => {
    expect((await read('sunspec-inverter', { host: '127.0.0.1', port, unit: 200 }))['pv-power']).toMatch(/^HELIO-610/);
  });
});
