import { type Judgement, toleranceOf } from '../../../src/run/verification/judge.ts';
import { seededRandom } from '../../../src/util/random.ts';
import type { Figure } from '../../common/figures.ts';
import { findPyTorch } from '../../common/pytorch.ts';
import { type CheatingStrategy, gainOf } from './gain.ts';
import { CHEATS, checkedRounds } from './rounds.ts';

/**
 * The check of whole rounds, for islands that cannot commit to steps. Detection rates are measured on real training
 * rounds; profit follows from the market's rules.
 */

const RATES = [0, 0.25, 0.5, 1, 2];
/** Numbers of spot checks that a cheater passes honestly before it starts cheating. */
const HONEST_CHECKS = [0, 1, 2, 4, 8, 16, 64];
/** Rounds in an eight-hour lease. */
const LEASE = 960;

/** Of the runs tried, rounding errors grow fastest in this one. */
const GPT2_ADAMW = { model: { architecture: 'gpt2', layers: 2, width: 64, heads: 4 }, inner: { optimizer: 'adamw' } };

/** How far honest PyTorch rounds are from the embedded engine's, beside the closest cheat. Needs PyTorch. */
async function engineFigures(): Promise<readonly Figure[]> {
  const python = findPyTorch();
  if (python === undefined) return [];
  const runs = [await checkedRounds(4, { python }), await checkedRounds(4, { python, run: GPT2_ADAMW })];
  const percents = (all: readonly Judgement[]): number[] => all.map(({ distance }) => 100 * distance);
  const cheat = Math.min(...runs.flatMap(({ cheats }) => percents([...cheats.values()].flat())));
  const tolerance = 100 * toleranceOf('cpu');
  return ['float32', 'bfloat16'].map((precision) => {
    const value = Math.max(...runs.flatMap(({ pytorch }) => percents(pytorch.get(precision)!)));
    const [target, met] = precision === 'float32' ? [`< ${tolerance} %`, value < tolerance] : [null, null];
    const note = `max relative distance of honest rounds on the CPU; the closest cheat has ${cheat.toPrecision(2)} %`;
    return { id: `market.checks.pytorch-${precision}`, value, unit: '%', target, met, note };
  });
}

export async function roundChecks(short: boolean): Promise<readonly Figure[]> {
  const { honest, cheats } = await checkedRounds(short ? 2 : 5);
  const contributions = short ? 20_000 : 200_000;
  const gain = (way: CheatingStrategy, rate: number): number => gainOf(way, rate, contributions, seededRandom(1)).gain;
  const honestGain = gain({ costs: 1, found: 0, honestFor: Number.POSITIVE_INFINITY }, 1);
  const bestGain = (costs: number, found: number, rate: number): number =>
    Math.max(...HONEST_CHECKS.map((honestFor) => gain({ costs, found, honestFor }, rate))) / honestGain;
  const found = new Map(
    [...cheats].map(([name, all]) => [name, all.filter(({ verdict }) => verdict !== 'stands').length / all.length]),
  );
  const figures: Figure[] = CHEATS.map(({ name, costs }) => {
    const value = bestGain(costs, found.get(name)!, 1);
    const minDistance = Math.min(...cheats.get(name)!.map(({ distance }) => distance));
    const note = `detected in ${Math.round(100 * found.get(name)!)} % of checks; min relative distance ${(100 * minDistance).toPrecision(2)} %`;
    return { id: `market.cheats.${name}`, value, unit: 'of honest gain', target: '< 1', met: value < 1, note };
  });
  const falseAlarms = honest.filter(({ verdict }) => verdict !== 'stands').length;
  const maxDistance = Math.max(...honest.map(({ distance }) => distance));
  for (const rate of RATES) {
    const value = Math.max(...CHEATS.map(({ name, costs }) => bestGain(costs, found.get(name)!, rate)));
    const note = `best cheating strategy at ${rate} × the default spot-check rate`;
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
    ...(short ? [] : await engineFigures()),
    {
      id: 'market.checks.false-alarms',
      value: falseAlarms,
      unit: '',
      target: '0',
      met: falseAlarms === 0,
      note: `of ${honest.length} honest rounds; max relative distance ${(100 * maxDistance).toPrecision(2)} %`,
    },
    {
      id: 'market.checks.cost',
      value: cost,
      unit: '% of tokens',
      target: '< 5 % of tokens',
      met: cost < 5,
      note: 'tokens recomputed for a new provider in an eight-hour lease',
    },
  ];
}
