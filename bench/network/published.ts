import { readFileSync } from 'node:fs';
import path from 'node:path';
import { simulateWorld } from '../../src/api/simulate/simulation.ts';
import type { WorldOutcome } from '../../src/api/simulate/world/description.ts';
import { parseWorld, type WorldFile, type WorldGroup } from '../../src/api/simulate/world-file.ts';
import { describe } from '../../src/api/simulate.ts';
import type { Figure } from '../common/figures.ts';
import type { Section } from '../common/sections.ts';

const WORLDS = path.resolve(import.meta.dirname, '../../examples/worlds');

interface Change {
  readonly outer?: Readonly<Record<string, unknown>>;
  readonly steps?: number;
  readonly host?: WorldFile['host'];
  readonly islands?: (group: WorldGroup) => Partial<WorldGroup>;
}

/** Simulates an example world with overrides. */
function simulated(name: string, { outer, steps, host, islands = () => ({}) }: Change = {}): WorldOutcome {
  const file = path.join(WORLDS, `${name}.yaml`);
  const world = parseWorld(readFileSync(file, 'utf8'), file) as WorldFile;
  const run = { ...world.run, steps: steps ?? world.run.steps, outer: { ...world.run.outer, ...outer } };
  const changed = {
    ...world,
    run,
    host: host ?? world.host,
    islands: world.islands.map((group) => ({ ...group, ...islands(group) })),
  };
  return simulateWorld(describe(changed as WorldFile, file));
}

/** Measured from the first step, which excludes the initial model download. */
const tokensPerS = ({ mergedTokens, endedMs, islands }: WorldOutcome): number =>
  mergedTokens / ((endedMs - Math.min(...islands.map(({ beganMs }) => beganMs))) / 1_000);

const percentOfFull = (outcome: WorldOutcome, fullTokensPerS: number): number =>
  (100 * tokensPerS(outcome)) / fullTokensPerS;

const versusPublished = (id: string, value: number, published: number, unit: string, note = ''): Figure => ({
  id: `planet.published.${id}`,
  value,
  unit,
  target: null,
  met: null,
  note: `${published} published${note === '' ? '' : `; ${note}`}`,
});

/** Mean time between failures, in hours, of 1.2 million chips that each fail once a year. */
const ANY_CHIP_H = 0.0073;
/** All chips in one tightly coupled cluster. */
const ONE_CLUSTER: Change = {
  host: { uplinkMbitPerS: 1e9, downlinkMbitPerS: 1e9 },
  islands: () => ({ count: 1, tokensPerS: 8 * 4e6, failsEveryH: ANY_CHIP_H, uplinkMbitPerS: 1e9, roundTripMs: 0 }),
};
const NO_FAILURES = { failsEveryH: undefined };
/** Simulates published systems and compares with their reported results. */
export const published: Section = {
  id: 'published',
  figures: async () => {
    // Their measured bandwidths are not available, so these are fitted values, plausible for such links.
    const linked = (uplinkMbitPerS: number) => ({ islands: () => ({ ...NO_FAILURES, uplinkMbitPerS }) });
    const nodes = 14 * 43_860;
    const full = { innerSteps: 125 };
    const chips = 8 * 4e6;
    const learners = (count: number) => ({
      islands: () => ({ count, tokensPerS: chips / count, failsEveryH: ANY_CHIP_H * count }),
    });
    return [
      versusPublished(
        'intellect-1.usa',
        percentOfFull(simulated('intellect-1', linked(1_600)), nodes),
        96,
        '% of the time computing',
      ),
      versusPublished(
        'intellect-1.three-continents',
        percentOfFull(simulated('intellect-1', linked(365)), nodes),
        83,
        '% of the time computing',
      ),
      versusPublished('dilocox.whole', tokensPerS(simulated('dilocox')), 3_728, 'tokens/s'),
      versusPublished(
        'dilocox.without-overlap',
        tokensPerS(simulated('dilocox', { outer: { ...full, oneStepDelay: false, maxStaleness: 0, overlapSteps: 0 } })),
        2_197,
        'tokens/s',
      ),
      versusPublished(
        'dilocox.every-step',
        tokensPerS(
          simulated('dilocox', {
            outer: { strategy: 'data-parallel', innerSteps: 1, upCodec: 'bf16', downCodec: 'bf16', overlapSteps: 0 },
            steps: 5,
          }),
        ),
        10.4,
        'tokens/s',
      ),
      versusPublished('chips.8-islands', percentOfFull(simulated('chips', learners(8)), chips), 88, '% goodput'),
      versusPublished('chips.16-islands', percentOfFull(simulated('chips', learners(16)), chips), 93, '% goodput'),
      versusPublished(
        'chips.one-cluster',
        percentOfFull(
          simulated('chips', {
            ...ONE_CLUSTER,
            outer: { strategy: 'data-parallel', fragments: 1, innerSteps: 1, overlapSteps: 0 },
            steps: 1_000,
          }),
          chips,
        ),
        58,
        '% goodput',
        'elastic; 27 if every failure restarts the whole job',
      ),
    ];
  },
};
