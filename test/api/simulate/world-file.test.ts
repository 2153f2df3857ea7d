import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { parseWorld } from '../../../src/api/simulate/world-file.ts';
import { describe as describeWorld } from '../../../src/api/simulate.ts';
import { PACKAGE_FOLDER } from '../../../src/util/package.ts';
import { run, scratch } from '../../e2e/command.ts';

const WORLDS = path.join(PACKAGE_FOLDER, 'examples/worlds');
const world = (name: string): string => path.join(WORLDS, `${name}.yaml`);

interface Outcome {
  readonly status: string;
  readonly mergedTokens: number;
  readonly islands: readonly {
    readonly computedMs: number;
    readonly mergedTokens: number;
    readonly energy: { readonly computeWh: Readonly<Record<string, number>> } | null;
  }[];
}

const HOME =
  '{ location: { latitudeDeg: 1, longitudeDeg: 1, timeZone: Europe/Berlin }, grid: { zone: FR, intensity: { kind: constant, gPerKWh: 50 } }, machine: { idleW: 50, trainW: 400 }, policy: { mode: always } }';

describe('heliotrope simulate', () => {
  it('trains solar homes by day on solar and battery energy, deterministically', async () => {
    const [first, second] = [
      await run(['simulate', world('street'), '--json'], scratch()),
      await run(['simulate', world('street'), '--json'], scratch()),
    ];
    expect(first.status, first.stderr).toBe(0);
    expect(second.stdout).toBe(first.stdout);
    const { status, mergedTokens, islands } = JSON.parse(first.stdout) as Outcome;
    expect(status).toBe('finished');
    expect(islands.reduce((sum, island) => sum + island.mergedTokens, 0)).toBeCloseTo(mergedTokens, -1);
    for (const { energy, computedMs } of islands) {
      const { pv, battery, grid } = energy!.computeWh as { pv: number; battery: number; grid: number };
      expect(grid).toBeLessThan(0.02 * (pv + battery));
      // Steps draw at most 450 W.
      expect(pv + battery + grid).toBeLessThanOrEqual((450 * computedMs) / 3_600_000 + 1);
      expect(pv).toBeGreaterThan(100);
    }
  });

  it('reports the outcome of each group', async () => {
    const { status, stdout, stderr } = await run(['simulate', world('data-centers')], scratch());
    expect(status, stderr).toBe(0);
    expect(stdout).toMatch(/^finished: 4 islands merged [\d,]+ tokens in /);
    expect(stdout).toMatch(/texas\n {4}time +\d+ % training/);
    expect(stdout).toMatch(/energy +[\d.]+ .Wh, [\d.]+ kgCO2e, assumed/);
  });

  it('gives up when no home has enough sun', async () => {
    const folder = scratch();
    const file = path.join(folder, 'dark.yaml');
    const street = readFileSync(world('street'), 'utf8')
      .replace('peakW: 8000', 'peakW: 300')
      .replace('count: 8', 'count: 2');
    writeFileSync(file, street.replace(/battery: .*/, '').replace('sun-and-battery', 'sun'));
    const { status, stdout, stderr } = await run(['simulate', file], folder);
    expect(status, stderr).toBe(1);
    expect(stdout).toMatch(/^(?:stalled|failed): 2 islands merged 0 tokens.*\n.*: islands may be too slow, or too few/);
  });

  it.each(readdirSync(WORLDS))('reads %s', (file) => {
    const read = parseWorld(readFileSync(path.join(WORLDS, file), 'utf8'), file);
    expect(read.islands.length).toBeGreaterThan(0);
    if (!('train' in read)) expect(describeWorld(read, file).islands.length).toBeGreaterThan(0);
  });

  it('rejects settings that a real run rejects, which would never finish', () => {
    const outer = '{ strategy: streaming, sampling: { sites: 3 } }';
    const source = `run: { parameters: 1e6, steps: 60, tokensPerStep: 100, outer: ${outer} }\nislands: [{ name: a, count: 6, tokensPerS: 50 }]`;
    const read = parseWorld(source, 'w.yaml');
    expect(() => 'train' in read || describeWorld(read, 'w.yaml')).toThrow(
      /sampling needs synchronous rounds of the whole model/,
    );
  });

  const base = 'run: { parameters: 1e6, steps: 10, tokensPerStep: 100 }\nislands:\n';
  it.each([
    [
      'duplicate island names',
      `${base}  - { name: a-1, tokensPerS: 1 }\n  - { name: a, count: 2, tokensPerS: 1 }`,
      /two islands are called a-1/,
    ],
    [
      'too many steps',
      `${base.replace('10', '1e7')}  - { name: a, count: 9, tokensPerS: 1 }`,
      /90 million steps; 20 million at most/,
    ],
    [
      'an unknown key',
      `${base}  - { name: a, tokensPerS: 1, upload: 5 }`,
      /w\.yaml:3:\d+: unknown key islands\.0\.upload/,
    ],
    [
      'a home with a live data source',
      `${base}  - { name: a, tokensPerS: 1, home: { location: { latitudeDeg: 1, longitudeDeg: 1, timeZone: Europe/Berlin }, grid: { intensity: { kind: file, path: x.csv } }, machine: { idleW: 1, trainW: 2 } } }`,
      /HELIO|grid/,
    ],
    [
      'both run and train',
      `${base}  - { name: a, tokensPerS: 1 }\ntrain: run.yaml`,
      /exactly one of run and train must be set/,
    ],
    ['an island without a throughput', `${base}  - { name: a }`, /a has no tokensPerS/],
    ['clients and islands', `${base}  - { name: a, tokensPerS: 1 }\nclients: 5`, /both clients and islands are set/],
    ['nothing', '', /no islands are defined/],
    [
      'duplicate group names',
      `${base}  - { name: a, tokensPerS: 1 }\n  - { name: a, tokensPerS: 1, count: 3 }`,
      /two groups are called a/,
    ],
    [
      'a downtime longer than the time between failures',
      `${base}  - { name: a, tokensPerS: 1, failsEveryH: 1, backAfterMin: 60 }`,
      /a fails every 1 hours, and is down for 60 minutes/,
    ],
    [
      'a machine that fails before its first step is over',
      `${base}  - { name: a, tokensPerS: 1, failsEveryH: 0.01, backAfterMin: 0 }`,
      /a fails every 0\.01 hours, and needs 0\.028 hours to download/,
    ],
    [
      'a model that takes months to download',
      `${base.replace('1e6', '1e12')}  - { name: a, tokensPerS: 1, relay: { uplinkMbitPerS: 1 } }`,
      /a needs 370 days to download the model/,
    ],
    [
      'a butterfly without reachable islands',
      `${base.replace('100 }', '100, outer: { topology: butterfly } }')}  - { name: a, tokensPerS: 1, count: 4, isReached: false }`,
      /topology is butterfly, but 0 islands are reachable/,
    ],
    [
      'a reachable island behind a relay',
      `${base.replace('100 }', '100, outer: { topology: butterfly } }')}  - { name: a, tokensPerS: 1, isReached: true, relay: { uplinkMbitPerS: 9 } }`,
      /a has reachable: true, but islands behind a relay/,
    ],
    ['clients that do not train', `${base.replace('islands:\n', '')}clients: 5`, /clients requires train/],
    ['a step that takes months', `${base}  - { name: a, tokensPerS: 0.00001 }`, /one step of a takes 116 days/],
    [
      'sampling more islands than exist',
      `${base.replace('100 }', '100, outer: { sampling: { sites: 5 } } }')}  - { name: a, tokensPerS: 1, count: 4 }`,
      /sampling\.sites is 5, but there are only 4 islands/,
    ],
    [
      'a quorum above the number of islands',
      `${base.replace('100 }', '100, outer: { quorum: 5 } }')}  - { name: a, tokensPerS: 1, count: 4 }`,
      /quorum is 5, but there are only 4 islands/,
    ],
    ['skies without a home', `${base}  - { name: a, tokensPerS: 1, skies: 3 }`, /a has weatherPatterns but no home/],
    [
      'skies without sampling',
      `${base}  - { name: a, tokensPerS: 1, skies: 3, home: ${HOME} }`,
      /a has weatherPatterns, which requires sampling/,
    ],
    [
      'a home together with powerW',
      `${base}  - { name: a, tokensPerS: 1, powerW: 3, home: ${HOME} }`,
      /a has a home and powerW/,
    ],
    ['a home without a location', `${base}  - { name: a, tokensPerS: 1, home: {} }`, /islands\.0\.home\.location/],
    ['no speed at all', `${base}  - { name: a, tokensPerS: 0 }`, /tokensPerS/],
    [
      'too many individually simulated islands',
      `${base}  - { name: a, tokensPerS: 1, count: 20000 }`,
      /a has 20000 individually simulated islands/,
    ],
    ['deal without train', `${base}  - { name: a, tokensPerS: 1 }\ndeal: iid`, /partition requires train/],
  ])('rejects %s', (_, source, message) => {
    expect(() => parseWorld(source, 'w.yaml')).toThrow(message);
  });

  it('validates outer settings as a run does', async () => {
    const folder = scratch();
    const file = path.join(folder, 'w.yaml');
    writeFileSync(
      file,
      `${base.replace('tokensPerStep: 100', 'tokensPerStep: 100, outer: { innerStep: 5 }')}  - { name: a, tokensPerS: 1 }`,
    );
    const { status, stderr } = await run(['simulate', file], folder);
    expect(status).toBe(2);
    expect(stderr).toMatch(/unknown key outer\.innerStep/);
  });
});
