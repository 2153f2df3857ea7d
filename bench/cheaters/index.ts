import { seededRandom } from '../../src/util/random.ts';
import type { Figure } from '../figures.ts';
import { gainOf, type Way } from './gain.ts';
import { CHEATS, checkedRounds } from './rounds.ts';

/** Whether cheating pays: how surely the check finds each cheat is measured on real rounds, and what he earns then follows from the market's rules. */

const RATES = [0, 0.25, 0.5, 1, 2];
/** Checks that a patient cheat lets pass before he begins. */
const PATIENCE = [0, 1, 2, 4, 8, 16, 64];
/** A lease of eight hours. */
const LEASE = 960;

export async function cheaters(short: boolean): Promise<readonly Figure[]> {
  const { honest, cheats } = await checkedRounds(short ? 2 : 5);
  const contributions = short ? 20_000 : 200_000;
  const gain = (way: Way, rate: number): number => gainOf(way, rate, contributions, seededRandom(1)).gain;
  const honestGain = gain({ costs: 1, found: 0, honestFor: Number.POSITIVE_INFINITY }, 1);
  const most = (costs: number, found: number, rate: number): number =>
    Math.max(...PATIENCE.map((honestFor) => gain({ costs, found, honestFor }, rate))) / honestGain;
  const found = new Map(
    [...cheats].map(([name, all]) => [name, all.filter(({ verdict }) => verdict !== 'stands').length / all.length]),
  );
  const figures: Figure[] = CHEATS.map(({ name, costs }) => {
    const value = most(costs, found.get(name)!, 1);
    const least = Math.min(...cheats.get(name)!.map(({ distance }) => distance));
    const note = `found in ${Math.round(100 * found.get(name)!)} % of checks, ${(100 * least).toPrecision(2)} % of the way off at least`;
    return { id: `market.cheats.${name}`, value, unit: 'of honest gain', target: '< 1', met: value < 1, note };
  });
  const falsely = honest.filter(({ verdict }) => verdict !== 'stands').length;
  const offBy = Math.max(...honest.map(({ distance }) => distance));
  for (const rate of RATES) {
    const value = Math.max(...CHEATS.map(({ name, costs }) => most(costs, found.get(name)!, rate)));
    const note = `the best of all cheats, where work is looked at ${rate} times as often as by default`;
    const isDefault = rate === 1;
    const [target, met] = isDefault ? ['< 1', value < 1] : [null, null];
    figures.push({ id: `market.checks.rate-${rate}`, value, unit: 'of honest gain', target, met, note });
  }
  const looks = Array.from(
    { length: 200 },
    (_, i) => gainOf({ costs: 1, found: 0, honestFor: Number.POSITIVE_INFINITY }, 1, LEASE, seededRandom(2, i)).looks,
  );
  const cost = (100 * looks.reduce((sum, each) => sum + each, 0)) / looks.length;
  return [
    ...figures,
    {
      id: 'market.checks.false-alarms',
      value: falsely,
      unit: '',
      target: '0',
      met: falsely === 0,
      note: `of ${honest.length} honest rounds, ${(100 * offBy).toPrecision(2)} % of the way off at most`,
    },
    {
      id: 'market.checks.cost',
      value: cost,
      unit: '% of tokens',
      target: '< 5 % of tokens',
      met: cost < 5,
      note: 'computed again, of a new provider in a lease of eight hours',
    },
  ];
}
