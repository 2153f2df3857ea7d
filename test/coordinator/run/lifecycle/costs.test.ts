import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import {
  CostCounter,
  countFromNow,
  earlierCosts,
  InitialTraffic,
} from '../../../../src/coordinator/run/lifecycle/costs.ts';
import type { Machine } from '../../../../src/coordinator/server/peer.ts';
import { TrafficCounter } from '../../../../src/exchange/net/traffic-counter.ts';

describe("a run's costs across host processes", () => {
  let folder: string;
  beforeEach(() => {
    folder = mkdtempSync(path.join(tmpdir(), 'helio-costs-'));
  });
  afterEach(() => rmSync(folder, { recursive: true, force: true }));

  /** Simulates one host process in which each island exchanges the given traffic. */
  function hosted(
    exchanged: Readonly<Record<string, number>>,
    isIsland = (_: string) => true,
    machines: readonly (readonly [string, Machine])[] = [],
  ) {
    const said: string[] = [];
    const earlier = earlierCosts(folder, (sentence) => said.push(sentence));
    const open = new Map(Object.entries(exchanged).map(([name, n]) => [name, { sentBytes: n, receivedBytes: 2 * n }]));
    const traffic = new TrafficCounter(
      (island) => open.get(island),
      () => open.keys(),
      isIsland,
      earlier?.traffic,
      earlier?.otherTraffic,
    );
    const costs = new CostCounter(
      {
        folder,
        since: countFromNow(),
        traffic: () => traffic.byIsland(),
        otherTraffic: () => traffic.others(),
        machines: () => [...(earlier?.machines ?? []), ...machines],
        say: (sentence) => said.push(sentence),
      },
      earlier,
    );
    return { costs: costs.close(), said, traffic };
  }

  it('sums traffic, including late islands and names such as `constructor`', () => {
    const first = hosted({ a: 10, constructor: 1 });
    const second = hosted({ a: 5, b: 7 });
    expect(second.costs.startedAt).toBe(first.costs.startedAt);
    expect(second.costs.wallS).toBeGreaterThan(first.costs.wallS);
    expect(second.costs.cpuS).toBeGreaterThanOrEqual(first.costs.cpuS);
    expect([...second.costs.traffic].toSorted()).toEqual([
      ['a', { sentBytes: 15, receivedBytes: 30 }],
      ['b', { sentBytes: 7, receivedBytes: 14 }],
      ['constructor', { sentBytes: 1, receivedBytes: 2 }],
    ]);
  });

  it('includes relay traffic in the total, as the network energy estimate does', () => {
    const isIsland = (name: string): boolean => name === 'a';
    const first = hosted({ a: 10, relay: 100 }, isIsland);
    expect(first.traffic.all()).toEqual({ sentBytes: 110, receivedBytes: 220 });
    hosted({ a: 5, relay: 50 }, isIsland);
    expect(hosted({}, isIsland).traffic.all()).toEqual({ sentBytes: 165, receivedBytes: 330 });
  });

  it("measures an island's traffic until it first trains, also across a restart", () => {
    const ready = (island: string) => ({ kind: 'island', island, status: 'training', reason: 'ready' }) as const;
    const bytes = (sentBytes: number) => () => ({ sentBytes, receivedBytes: 1 });
    const first = new InitialTraffic(undefined);
    first.saw({ ...ready('a'), status: 'joining' }, bytes(0));
    first.saw(ready('a'), bytes(99));
    first.saw(ready('a'), bytes(500));
    const traffic = () => ['a', 'unmeasured'].map((island) => [island, bytes(700)()] as const);
    const options = { folder, since: countFromNow(), traffic, otherTraffic: bytes(0), machines: () => [], say() {} };
    new CostCounter({ ...options, initialBytes: first.bytes }, undefined).close();
    const second = new InitialTraffic(earlierCosts(folder, () => {}));
    for (const island of ['a', 'unmeasured', 'new']) second.saw(ready(island), bytes(799));
    expect(Object.fromEntries(second.bytes)).toEqual({ a: 100, unmeasured: 0, new: 800 });
  });

  it('keeps the hardware of islands that do not return', () => {
    const cpu = { host: 'process', device: 'cpu', threads: 4 } as const;
    const tab = { host: 'tab', device: 'webgpu', threads: 8 } as const;
    hosted({}, undefined, [['a', cpu]]);
    const { costs } = hosted({}, undefined, [['b', tab]]);
    expect([...costs.machines]).toEqual([
      ['a', cpu],
      ['b', tab],
    ]);
  });

  it('reports a failed write once and continues', () => {
    rmSync(folder, { recursive: true });
    writeFileSync(folder, '');
    const said: string[] = [];
    const costs = new CostCounter(
      {
        folder,
        since: countFromNow(),
        traffic: () => [],
        otherTraffic: () => ({ sentBytes: 0, receivedBytes: 0 }),
        machines: () => [],
        say: (sentence) => said.push(sentence),
      },
      undefined,
    );
    costs.close();
    costs.close();
    expect(said).toEqual([expect.stringContaining("Could not save the run's costs")]);
  });

  it('keeps per-name traffic only for islands, including in earlier saved costs', () => {
    hosted({ a: 10, 'n-0': 1, 'n-1': 1 });
    const { costs, traffic } = hosted({ a: 5, 'n-2': 3 }, (name) => name === 'a');
    traffic.keep('n-2');
    expect([...costs.traffic.keys()]).toEqual(['a']);
    expect([...traffic.byIsland().keys()]).toEqual(['a']);
    // The total includes all names, both saved and still connected.
    expect(traffic.all().sentBytes).toBe(15 + 1 + 1 + 3 + 3);
  });

  it.each([
    ['a sum below zero', (text: string) => text.replace('"wallS":', '"wallS":-')],
    ['half of it', (text: string) => text.slice(0, 20)],
    ['nothing', () => ''],
  ])('renames a damaged file, reports it and starts from zero: %s', (_, damage) => {
    hosted({ a: 10 });
    const file = path.join(folder, 'costs.json');
    const damaged = damage(readFileSync(file, 'utf8'));
    writeFileSync(file, damaged);
    const { costs, said } = hosted({ a: 5 });
    expect(said).toEqual([expect.stringMatching(/costs\.json is damaged: .* is now .*costs\.json\.damaged/)]);
    expect(readFileSync(`${file}.damaged`, 'utf8')).toBe(damaged);
    expect(costs.traffic.get('a')).toEqual({ sentBytes: 5, receivedBytes: 10 });
    expect(existsSync(file)).toBe(true);
    expect(hosted({}).said).toEqual([]);
  });
});
