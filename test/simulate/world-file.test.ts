import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { describe as describeWorld } from '../../src/api/simulate.ts';
import { parseWorld } from '../../src/simulate/world-file.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import { run, scratch } from '../e2e/command.ts';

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
  it('lets solar homes train by day, on what their panels and batteries have, and is the same each time', async () => {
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
      // 450 W in steps, and the machine draws no less than its least.
      expect(pv + battery + grid).toBeLessThanOrEqual((450 * computedMs) / 3_600_000 + 1);
      expect(pv).toBeGreaterThan(100);
    }
  }, 120_000);

  it('says what became of each group', async () => {
    const { status, stdout, stderr } = await run(['simulate', world('data-centers')], scratch());
    expect(status, stderr).toBe(0);
    expect(stdout).toMatch(/^finished: 4 islands merged [\d,]+ tokens in /);
    expect(stdout).toMatch(/texas\n {4}time +\d+ % training/);
    expect(stdout).toMatch(/energy +[\d.]+ .Wh, [\d.]+ kgCO2e, assumed/);
  }, 120_000);

  it('gives up where no home has enough sun', async () => {
    const folder = scratch();
    const file = path.join(folder, 'dark.yaml');
    const street = readFileSync(world('street'), 'utf8').replace('peakW: 8000', 'peakW: 300');
    writeFileSync(file, street.replace(/battery: .*/, '').replace('sun-and-battery', 'sun'));
    const { status, stdout, stderr } = await run(['simulate', file], folder);
    expect(status, stderr).toBe(1);
    expect(stdout).toMatch(/^(?:stalled|failed): 8 islands merged 0 tokens.*\n.*: islands may be too slow, or too few/);
  }, 120_000);

  it.each(readdirSync(WORLDS))('reads %s', (file) => {
    const read = parseWorld(readFileSync(path.join(WORLDS, file), 'utf8'), file);
    expect(read.islands.length).toBeGreaterThan(0);
    if (!('train' in read)) expect(describeWorld(read, file).islands.length).toBeGreaterThan(0);
  });

  it('refuses what a real run refuses: it would go on for ever', () => {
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
      'two of one name',
      `${base}  - { name: a-1, tokensPerS: 1 }\n  - { name: a, count: 2, tokensPerS: 1 }`,
      /two islands are called a-1/,
    ],
    [
      'more steps than anybody waits for',
      `${base.replace('10', '1e7')}  - { name: a, count: 9, tokensPerS: 1 }`,
      /90 million steps; 20 million at most/,
    ],
    [
      'an unknown key',
      `${base}  - { name: a, tokensPerS: 1, upload: 5 }`,
      /w\.yaml:3:\d+: unknown key islands\.0\.upload/,
    ],
    [
      'a home that asks a service',
      `${base}  - { name: a, tokensPerS: 1, home: { location: { latitudeDeg: 1, longitudeDeg: 1, timeZone: Europe/Berlin }, grid: { intensity: { kind: file, path: x.csv } }, machine: { idleW: 1, trainW: 2 } } }`,
      /HELIO|grid/,
    ],
    [
      'a run and one to train',
      `${base}  - { name: a, tokensPerS: 1 }\ntrain: run.yaml`,
      /needs run or train, and not both/,
    ],
    ['an island that nobody says the speed of', `${base}  - { name: a }`, /a has no tokensPerS/],
    ['clients and islands', `${base}  - { name: a, tokensPerS: 1 }\nclients: 5`, /has clients and islands/],
    ['nothing', '', /nobody trains in it/],
    [
      'two groups of one name',
      `${base}  - { name: a, tokensPerS: 1 }\n  - { name: a, tokensPerS: 1, count: 3 }`,
      /two groups are called a/,
    ],
    [
      'a machine that fails before it is back',
      `${base}  - { name: a, tokensPerS: 1, failsEveryH: 1, backAfterMin: 60 }`,
      /a fails every 1 hours, and is gone for 60 minutes/,
    ],
    [
      'a machine that fails before its first step is over',
      `${base}  - { name: a, tokensPerS: 1, failsEveryH: 0.01, backAfterMin: 0 }`,
      /a fails every 0\.01 hours, and needs 0\.028 to fetch/,
    ],
    [
      'a model that takes months to fetch',
      `${base.replace('1e6', '1e12')}  - { name: a, tokensPerS: 1, relay: { uplinkMbitPerS: 1 } }`,
      /a needs 370 days to fetch the model/,
    ],
    [
      'islands that are to exchange, and reach nobody',
      `${base.replace('100 }', '100, outer: { topology: butterfly } }')}  - { name: a, tokensPerS: 1, count: 4, isReached: false }`,
      /topology is butterfly, and others reach 0 of its islands/,
    ],
    [
      'an island that is reached past its relay',
      `${base.replace('100 }', '100, outer: { topology: butterfly } }')}  - { name: a, tokensPerS: 1, isReached: true, relay: { uplinkMbitPerS: 9 } }`,
      /a is behind a relay, by which alone/,
    ],
    ['clients that do not train', `${base.replace('islands:\n', '')}clients: 5`, /clients are for a world that trains/],
    ['a step that takes months', `${base}  - { name: a, tokensPerS: 0.00001 }`, /one step of a takes 116 days/],
    [
      'more islands a round than there are',
      `${base.replace('100 }', '100, outer: { sampling: { sites: 5 } } }')}  - { name: a, tokensPerS: 1, count: 4 }`,
      /sampling\.sites is 5, of 4 islands/,
    ],
    [
      'a quorum that is never there',
      `${base.replace('100 }', '100, outer: { quorum: 5 } }')}  - { name: a, tokensPerS: 1, count: 4 }`,
      /quorum is 5, of 4 islands/,
    ],
    ['skies over no home', `${base}  - { name: a, tokensPerS: 1, skies: 3 }`, /a has skies, and no home under them/],
    [
      'homes that are looked at together, and all train',
      `${base}  - { name: a, tokensPerS: 1, skies: 3, home: ${HOME} }`,
      /all of its homes would train in each round/,
    ],
    [
      'two figures for the power of a home',
      `${base}  - { name: a, tokensPerS: 1, powerW: 3, home: ${HOME} }`,
      /a has a home and powerW/,
    ],
    ['a home without a place', `${base}  - { name: a, tokensPerS: 1, home: {} }`, /islands\.0\.home\.location/],
    ['no speed at all', `${base}  - { name: a, tokensPerS: 0 }`, /tokensPerS/],
    [
      'a crowd of which each would be simulated',
      `${base}  - { name: a, tokensPerS: 1, count: 20000 }`,
      /a has 20000 islands, each simulated on its own/,
    ],
    ['data to deal out where nothing is trained', `${base}  - { name: a, tokensPerS: 1 }\ndeal: iid`, /deal is for/],
  ])('refuses %s', (_, source, message) => {
    expect(() => parseWorld(source, 'w.yaml')).toThrow(message);
  });

  it('refuses outer settings as a run does', async () => {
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
