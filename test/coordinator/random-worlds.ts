import { checkOuter } from '../../src/coordinator/config/checks/outer-checks.ts';
import { parseRunFile, resolveJob } from '../../src/coordinator/config/run-file.ts';
import { AVERAGINGS } from '../../src/exchange/outer/average.ts';
import { OUTER_OPTIMIZERS } from '../../src/exchange/outer/outer-optimizer.ts';
import { FRAGMENTATIONS, STRATEGY_NAMES } from '../../src/exchange/protocol/run-file/outer-names.ts';
import type { Job } from '../../src/exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../src/util/errors.ts';
import type { Random } from '../../src/util/random.ts';
import { Numbers } from './numbers.ts';
import { type Chances, settingsFor, World } from './world.ts';

/** Worlds with random valid outer settings. */

/** Islands per world. */
export const ISLANDS = 3;
const CODECS = [
  'f32',
  'f16',
  'bf16',
  'int8',
  'int4',
  'e3m0',
  'int2',
  'sign',
  'top-1/8+int4',
  'low-rank-2+int8',
] as const;
const of = <T>(random: Random, values: readonly T[]): T => values[random.integer(values.length)]!;

/** Each setting is either drawn or left to the strategy. */
const CHOICES: Readonly<Record<string, (random: Random) => unknown>> = {
  innerSteps: (random) => 2 + random.integer(10),
  innerStepsGrowth: (random) => of(random, [0.5, 2]),
  startSteps: (random) => of(random, [0, 1, 3]),
  stepsBySpeed: (random) => of(random, [true, false]),
  fragments: (random) => 1 + random.integer(4),
  fragmentation: (random) => of(random, FRAGMENTATIONS),
  rate: (random) => of(random, [0.3, 0.7, 1]),
  optimizer: (random) => of(random, OUTER_OPTIMIZERS.names),
  momentum: (random) => of(random, [0, 0.3, 0.7]),
  tailAverage: (random) => of(random, [1, 16]),
  quorum: (random) => of(random, ['all', 1, 2, 3]),
  pull: (random) => of(random, ['present', 'due']),
  graceS: (random) => of(random, [0, 0.5, 3]),
  maxStaleness: (random) => of(random, [0, 1, 4, 20]),
  overlapSteps: (random) => random.integer(8),
  exactOverlap: (random) => of(random, [true, false]),
  localShare: (random) => of(random, [0, 0.5, 1]),
  carryOver: (random) => of(random, [true, false]),
  oneStepDelay: (random) => of(random, [true, false]),
  weighting: (random) => of(random, ['tokens', 'tokens-times-rate']),
  averaging: (random) => of(random, AVERAGINGS.names),
  normBound: (random) => of(random, [1, 3, 100]),
  siteWeights: (random) => of(random, [{ 'island-1': 3 }, { 'island-2': 0.1, 'island-9': 2 }]),
  stalenessDiscount: (random) => of(random, [0, 0.5, 2]),
  sampling: (random) =>
    of(random, [{ sites: 1 }, { sites: 2, spare: 0.5 }, { share: 0.5 }, { sites: 1, deadlineS: 1 }]),
  upCodec: (random) => of(random, CODECS),
  downCodec: (random) => of(random, CODECS),
};

/** SCAFFOLD merges like FedAvg, and supports neither inner optimizer used here. */
const STRATEGIES = STRATEGY_NAMES.filter((name) => name !== 'scaffold');

/** Draws a job that passes `checkOuter`. */
export function validJob(random: Random): Job {
  for (;;) {
    const outer: Record<string, unknown> = {
      strategy: of(random, STRATEGIES),
      innerSteps: CHOICES.innerSteps!(random),
    };
    for (const [key, choose] of Object.entries(CHOICES)) if (random.uniform() < 0.25) outer[key] = choose(random);
    const file = {
      data: 'a',
      islands: ISLANDS,
      outer,
      stop: { steps: 30 },
      inner: { optimizer: of(random, ['adamw', 'muon']) },
    };
    const job = resolveJob(parseRunFile(JSON.stringify(file), 'f'), 'f');
    try {
      checkOuter(job);
      return job;
    } catch (error) {
      if (!(error instanceof HelioError)) throw error;
    }
  }
}

export const worldOf = (outer: Job['outer'], steps: number, random: Random, chances: Partial<Chances> = {}): World => {
  const settings = settingsFor(outer, { steps, expectedIslands: ISLANDS });
  const paces = Array.from({ length: ISLANDS }, () => 60 + random.integer(120));
  const stepMs = (name: string): number => paces[Number(name.at(-1)) - 1]! + random.integer(30);
  return new World({ settings, islands: ISLANDS, random, chances, stepMs, numbers: new Numbers(settings, random) });
};
