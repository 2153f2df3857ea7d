import { describe, expect, it } from 'vitest';
import { readDashboard } from '../../../src/energy/meters/transport/energy-dashboard.ts';

/** Inputs follow the types in `homeassistant/components/energy/data.py` of several Home Assistant versions. */
const found = (energySources: readonly unknown[]): Record<string, unknown> =>
  Object.fromEntries(
    readDashboard({ energy_sources: energySources, device_consumption: [] })!.values.map(({ quantity, from }) => [
      quantity,
      from,
    ]),
  );

describe('Energy settings of Home Assistant', () => {
  it('reads the format before 2026, with lists of flows and powers', () => {
    expect(
      found([
        {
          type: 'grid',
          flow_from: [{ stat_energy_from: 'sensor.low' }, { stat_energy_from: 'sensor.high' }],
          flow_to: [{ stat_energy_to: 'sensor.back' }],
          power: [{ stat_rate: 'sensor.phase_1' }, { power_config: { stat_rate_inverted: 'sensor.phase_2' } }],
          cost_adjustment_day: 0,
        },
      ]),
    ).toEqual({
      'grid-power': { sum: [{ entity: 'sensor.phase_1' }, { entity: 'sensor.phase_2', scale: -1 }] },
      'import-energy': { sum: [{ entity: 'sensor.low' }, { entity: 'sensor.high' }] },
      'export-energy': { entity: 'sensor.back' },
    });
  });

  it('prefers the derived sensor over its inverted source', () => {
    expect(
      found([
        {
          type: 'battery',
          stat_energy_from: 'sensor.a',
          stat_energy_to: 'sensor.b',
          stat_rate: 'sensor.made',
          power_config: { stat_rate_inverted: 'sensor.raw' },
        },
      ]),
    ).toEqual({ 'battery-power': { entity: 'sensor.made' } });
    expect(found([{ type: 'battery', power_config: { stat_rate_inverted: 'sensor.raw' } }])).toEqual({
      'battery-power': { entity: 'sensor.raw', scale: -1 },
    });
  });

  it('sums several PV systems, and averages several states of charge', () => {
    expect(
      found([
        { type: 'solar', stat_energy_from: 'sensor.e', stat_rate: 'sensor.east' },
        { type: 'solar', stat_energy_from: 'other:w', stat_rate: 'sensor.west' },
        { type: 'battery', stat_rate: 'sensor.b1', stat_soc: 'sensor.s1' },
        { type: 'battery', stat_rate: 'sensor.b2', stat_soc: 'sensor.s2' },
      ]),
    ).toEqual({
      'pv-power': {
        sum: [
          { entity: 'sensor.east', optional: true },
          { entity: 'sensor.west', optional: true },
        ],
      },
      'pv-energy': { entity: 'sensor.e' },
      'battery-power': { sum: [{ entity: 'sensor.b1' }, { entity: 'sensor.b2' }] },
      'battery-charge': {
        sum: [
          { entity: 'sensor.s1', scale: 0.5 },
          { entity: 'sensor.s2', scale: 0.5 },
        ],
      },
    });
  });

  it('weights the charge of batteries by their capacity, and counts a shared sensor once', () => {
    expect(
      found([
        { type: 'battery', stat_rate: 'sensor.both', stat_soc: 'sensor.large', capacity: 15 },
        { type: 'battery', stat_rate: 'sensor.both', stat_soc: 'sensor.small', capacity: 5 },
      ]),
    ).toEqual({
      'battery-power': { entity: 'sensor.both' },
      'battery-charge': {
        sum: [
          { entity: 'sensor.large', scale: 0.75 },
          { entity: 'sensor.small', scale: 0.25 },
        ],
      },
    });
  });

  it('reads the whole-home meter as the household load', () => {
    expect(found([{ type: 'home', stat_energy_to: 'sensor.used', stat_rate: 'sensor.panel' }])).toEqual({
      'load-power': { entity: 'sensor.panel' },
    });
  });

  const SOLAR = { type: 'solar', stat_energy_from: 'sensor.e', stat_rate: 'sensor.pv' };
  const GRID = { type: 'grid', stat_energy_from: 'sensor.day', stat_energy_to: null, stat_rate: 'sensor.grid' };
  it.each([
    ['no battery', [GRID, SOLAR, { type: 'gas' }], []],
    [
      'a second tariff, which has no power sensor',
      [GRID, { type: 'grid', stat_energy_from: 'sensor.night' }, SOLAR],
      [],
    ],
    [
      'only energy counters for the grid',
      [{ ...GRID, stat_rate: undefined }, SOLAR],
      [/grid source has no power sensor/],
    ],
    [
      'a battery without a power sensor',
      [GRID, SOLAR, { type: 'battery', stat_soc: 'sensor.s' }],
      [/drain the battery/],
    ],
    ['an unknown source', [GRID, SOLAR, { type: 'hydrogen' }], [/unknown type hydrogen/]],
  ])('notes for a home with %s', (_, sources, notes) => {
    expect(readDashboard({ energy_sources: sources })!.notes).toEqual(notes.map((note) => expect.stringMatching(note)));
  });

  it.each([
    undefined,
    null,
    'no',
    [],
    {},
    { energy_sources: 'x' },
    { energy_sources: [{ type: 5 }] },
    { energy_sources: [{ type: 'grid', stat_rate: 5 }] },
  ])('%j are not Energy settings', (answer) => {
    expect(readDashboard(answer)).toBeUndefined();
  });

  it('ignores fields of later versions', () => {
    expect(
      found([
        { type: 'hydrogen', stat_rate: 'sensor.h' },
        { type: 'solar', stat_rate: 'sensor.pv', new_key: { a: 1 } },
      ]),
    ).toEqual({
      'pv-power': { entity: 'sensor.pv' },
    });
  });
});
