import { execFile } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { promisify } from 'node:util';
import { topTenthShare } from '../../src/report/simulation-text.ts';
import type { WorldOutcome } from '../../src/simulate/world/description.ts';
import type { Figure } from '../figures.ts';
import type { Section } from './section.ts';

const ROOT = path.resolve(import.meta.dirname, '../..');
const WORLD = path.join(ROOT, 'examples/worlds/planet.yaml');
const SHORT_DAYS = 14;

/** A hundred thousand homes for a year, whose machines follow the sun, and then the same with machines that are always on. */
export const homes: Section = {
  id: 'homes',
  figures: async ({ short }) => {
    const world = readFileSync(WORLD, 'utf8').replace(/days: \d+/, `days: ${short ? SHORT_DAYS : 365}`);
    const sun = await simulated(world);
    const always = await simulated(world.replaceAll(/policy: \{.*\}/g, 'policy: { mode: always }'));
    return [...figuresOf('sun', sun), ...figuresOf('always-on', always), ...comparedOf(sun, always)];
  },
};

interface Simulated {
  readonly outcome: WorldOutcome;
  readonly seconds: number;
}

async function simulated(world: string): Promise<Simulated> {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-planet-'));
  try {
    const file = path.join(folder, 'planet.yaml');
    writeFileSync(file, world);
    const startedMs = performance.now();
    const args = ['--disable-warning=ExperimentalWarning', 'src/cli/main.ts', 'simulate', file, '--json'];
    const simulating = promisify(execFile)(process.execPath, args, { cwd: ROOT, maxBuffer: 2 ** 30 });
    // How far it is.
    simulating.child.stderr?.pipe(process.stderr, { end: false });
    const { stdout } = await simulating;
    return { outcome: JSON.parse(stdout) as WorldOutcome, seconds: (performance.now() - startedMs) / 1_000 };
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

const plain = (id: string, value: number, unit: string, note = ''): Figure => ({
  id: `planet.homes.${id}`,
  value,
  unit,
  target: null,
  met: null,
  note,
});

/** Grams by two books, of a million merged tokens. */
function gramsPerMillion({ islands, mergedTokens }: WorldOutcome) {
  const sum = (of: (island: WorldOutcome['islands'][number]) => number): number =>
    islands.reduce((total, island) => total + of(island), 0);
  const per = 1e6 / mergedTokens;
  return {
    bySource: per * sum(({ energy }) => energy?.attributionalG ?? 0),
    caused: per * sum(({ energy }) => energy?.counterfactual.averageG ?? 0),
  };
}

function figuresOf(id: string, { outcome, seconds }: Simulated): readonly Figure[] {
  const { islands, endedMs, events, mergedTokens, merges } = outcome;
  const { bySource, caused } = gramsPerMillion(outcome);
  return [
    plain(`${id}.seconds`, seconds, 's', `${islands.length} homes, ${(endedMs / 86_400_000).toFixed(0)} days`),
    plain(`${id}.events`, events / seconds, 'events/s', 'with the start of the command'),
    plain(`${id}.speed`, mergedTokens / (endedMs / 1_000), 'tokens/s', `${merges} merges`),
    plain(`${id}.by-source`, bySource, 'g', 'gCO2e of a million tokens, by where each watt-hour came from'),
    plain(`${id}.caused`, caused, 'g', 'the same, by what homes imported more than without training'),
    plain(`${id}.top-tenth`, 100 * topTenthShare(islands), '%', 'of the tokens, by the tenth of homes that did most'),
  ];
}

function comparedOf({ outcome: sun }: Simulated, { outcome: always }: Simulated): readonly Figure[] {
  const less = 100 * (1 - gramsPerMillion(sun).caused / gramsPerMillion(always).caused);
  return [
    {
      ...plain(
        'less.caused',
        less,
        '%',
        'simulated: less gCO2e per token from extra grid import than the same homes always on; lost export is not counted',
      ),
      target: '≥ 90 %',
      met: less >= 90,
    },
  ];
}
