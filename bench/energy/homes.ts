import { balanceInto, emptyFlows, emptyStep, importWh } from '../../src/energy/home/index.ts';
import {
  type City,
  FOUND_BEFORE,
  MACHINE_W,
  outcomeOf,
  RULES,
  type Rule,
  readCity,
  SETTINGS,
  type Setting,
} from '../../test/energy/home/citylearn.ts';
import type { Figure } from '../common/figures.ts';
import type { BenchOptions, Section } from '../common/sections.ts';

/** Emissions of a machine in real homes (requires `--data`), and the run time of simulating a year of homes. */
export const homes: Section = {
  id: 'homes',
  figures: async (options) => [...inRealHomes(options), cost(options)],
};

const RULE_DESCRIPTIONS: Readonly<Record<Rule, string>> = {
  always: 'always on',
  surplus: `on when the solar surplus is at least ${MACHINE_W} W`,
  hysteresis: 'on solar surplus or battery: on above 60 % charge, off below 30 %',
};

function inRealHomes({ data }: BenchOptions): readonly Figure[] {
  if (data === undefined) {
    console.error(
      "homes: real homes require --data FOLDER containing citylearn2022/; measuring only the simulation's run time.",
    );
    return [];
  }
  const city = readCity(data);
  return SETTINGS.flatMap((setting) => RULES.flatMap((rule) => compareWithReference(city, setting, rule)));
}

function compareWithReference(city: City, setting: Setting, rule: Rule): readonly Figure[] {
  const { duty, extraImport, counterfactualGPerKWh, attributionalGPerKWh } = outcomeOf(city, setting, rule);
  const [dutyPercent, importPercent, gPerKWh] = FOUND_BEFORE[setting.id][rule];
  const where = `${setting.words}, ${RULE_DESCRIPTIONS[rule]}`;
  const near = (id: string, value: number, unit: string, before: number, note: string): Figure => ({
    id: `energy.homes.${setting.id}.${rule}.${id}`,
    value,
    unit,
    target: `${before} ± 1 ${unit}`,
    met: Math.abs(value - before) < 1,
    note,
  });
  return [
    near('duty', duty * 100, '%', dutyPercent, `of the year, ${MACHINE_W} W; ${where}`),
    near('extra-import', extraImport * 100, '%', importPercent, "of the machine's energy"),
    near('counterfactual', counterfactualGPerKWh, 'g/kWh', gPerKWh, 'extra import × hourly carbon intensity'),
    {
      id: `energy.homes.${setting.id}.${rule}.attributional`,
      value: attributionalGPerKWh,
      unit: 'g/kWh',
      target: null,
      met: null,
      note: 'attributional accounting of the same homes, with solar at 41 g/kWh',
    },
  ];
}

const STEPS = 365 * 96;

/** Run time of simulating homes for a year in 15-minute steps, with and without the compute load. */
function cost({ short }: BenchOptions): Figure {
  const count = short ? 50 : 1000;
  const { home } = SETTINGS[0]!;
  const step = emptyStep(0.25);
  let extraWh = 0;
  const began = performance.now();
  for (let i = 0; i < count; i++) {
    const actual = emptyFlows(home.reserveWh);
    const shadow = emptyFlows(home.reserveWh);
    for (let at = 0; at < STEPS; at++) {
      const day = Math.sin((((at % 96) - 24) / 48) * Math.PI);
      step.pvW = day > 0 ? day * (3000 + i) : 0;
      step.loadW = 300 + ((at * 7919) % 1500);
      step.computeW = 0;
      balanceInto(home, step, shadow);
      step.computeW = step.pvW - step.loadW >= MACHINE_W ? MACHINE_W : 0;
      balanceInto(home, step, actual);
      extraWh += importWh(actual) - importWh(shadow);
    }
  }
  const seconds = (performance.now() - began) / 1000;
  if (!Number.isFinite(extraWh)) throw new Error('The simulated grid import is not finite.');
  return {
    id: 'energy.homes.year',
    value: seconds,
    unit: 's',
    target: short ? null : 'below 10 s',
    met: short ? null : seconds < 10,
    note: `${count} homes, a year of 15-minute steps, with and without compute, one thread`,
  };
}
