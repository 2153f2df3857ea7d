import { execFile } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { promisify } from 'node:util';
import { topTenthShare } from '../../src/report/simulation-text.ts';
import type { WorldOutcome } from '../../src/simulate/world/description.ts';
import type { Figure } from '../common/figures.ts';
import type { Section } from '../common/sections.ts';

const ROOT = path.resolve(import.meta.dirname, '../..');
const WORLD = path.join(ROOT, 'examples/worlds/planet.yaml');
const SHORT_DAYS = 14;

/** Simulates 100,000 homes for a year, once training on solar power and once always on. */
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
    // Show progress.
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

/** Attributional and counterfactual emissions per million merged tokens. */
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
    plain(`${id}.events`, events / seconds, 'events/s', 'including process start-up'),
    plain(`${id}.speed`, mergedTokens / (endedMs / 1_000), 'tokens/s', `${merges} merges`),
    plain(`${id}.by-source`, bySource, 'g', 'gCO2e per million tokens, attributional (by source)'),
    plain(`${id}.caused`, caused, 'g', 'gCO2e per million tokens, counterfactual (extra grid import)'),
    plain(`${id}.top-tenth`, 100 * topTenthShare(islands), '%', 'share of tokens trained by the top 10 % of homes'),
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
