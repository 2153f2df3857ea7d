import { expect, it } from 'vitest';
import { regionAt } from '../../../src/energy/grid/regions.ts';
import { findTown, townsAround } from '../../../src/energy/provider/setup/towns.ts';

it('agrees with GeoNames on which towns are in California and in Great Britain', () => {
  const towns = townsAround({ latitudeDeg: 0, longitudeDeg: 0 }, 1_000, Number.POSITIVE_INFINITY).largest;
  const isNorthernIrish = ({ latitudeDeg, longitudeDeg }: (typeof towns)[number]): boolean =>
    longitudeDeg < -5.4 && latitudeDeg > 54 && latitudeDeg < 55.3;
  const wrong = towns.filter((town) => {
    const region = regionAt(town);
    if (town.label.endsWith(', CA, US')) return region === undefined || region === 'GB';
    return region !== (town.label.endsWith(', GB') && !isNorthernIrish(town) ? 'GB' : undefined);
  });
  expect(towns.length).toBeGreaterThan(5_000);
  expect(wrong.map(({ label }) => label)).toEqual([]);
});

// The towns' utilities and balancing authorities are model-labelled.
it.each([
  ['PGE', ['San Francisco', 'Fresno', 'Bakersfield', 'Santa Maria', 'Davis', 'West Sacramento', 'Stockton', 'Rocklin']],
  ['SCE', ['Long Beach', 'Santa Barbara', 'Visalia', 'Irvine', 'Temecula', 'Santa Monica', 'Palm Desert', 'Lancaster']],
  ['SDGE', ['San Diego', 'Chula Vista', 'Oceanside', 'San Clemente']],
  ['LADWP', ['Los Angeles', 'Van Nuys', 'Burbank', 'Glendale', 'San Pedro']],
  ['SMUD', ['Sacramento', 'Elk Grove', 'Folsom', 'Citrus Heights']],
  ['P2', ['Modesto', 'Roseville', 'Redding']],
  ['TID', ['Turlock']],
  ['IID', ['Indio']],
])('proposes %s in its towns', (region, names) => {
  for (const name of names) expect(regionAt(findTown(`${name}, CA`, 'America/Los_Angeles')!), name).toBe(region);
});

it('proposes nothing for a location that is not known yet', () => {
  expect(regionAt({ latitudeDeg: Number.NaN, longitudeDeg: -120 })).toBeUndefined();
});
