import { describe, expect, it } from 'vitest';
import { parseRunFile, resolveJob } from '../../../../src/coordinator/config/run-file.ts';
import type { Event, RunRecord } from '../../../../src/coordinator/core/events.ts';
import { initialState } from '../../../../src/coordinator/core/lifecycle/phases.ts';
import type { RunState } from '../../../../src/coordinator/core/state.ts';
import { EnergyPlanner } from '../../../../src/coordinator/features/energy/server-planner.ts';
import { mayLimitIslands } from '../../../../src/coordinator/run/prepare/coordinator-settings.ts';
import { transition } from '../../../../src/coordinator/state-machine.ts';
import type { GridPlan, IslandForecast } from '../../../../src/exchange/protocol/forecast.ts';
import { upgradeSnapshot } from '../../../../src/migrations/run-state.ts';
import { settingsFor } from '../../world.ts';

const START_S = 1_790_000_000 - (1_790_000_000 % 3600);

class Run {
  nowS = START_S;
  /** How far the wall clock was set forward. */
  jumpedS = 0;
  mergedTokens = 0;
  state: RunState = initialState(settingsFor());
  readonly refused: string[] = [];
  readonly told: [string, GridPlan | null][] = [];
  readonly records: RunRecord[] = [];
  readonly planner: EnergyPlanner;

  constructor(tokens: number, hours: number) {
    this.planner = new EnergyPlanner({
      goal: { tokens, deadlineMs: 1000 * (START_S + 3600 * hours), objective: 'carbon', trust: 'mid' },
      settings: { steps: 1e9, tokensPerStep: 100 },
      nowS: () => this.nowS,
      nowMs: () => 1000 * (this.nowS - this.jumpedS),
      state: () => ({ ...this.state, mergedTokens: this.mergedTokens }),
      tell: (island, plan) => this.told.push([island, plan]),
      refuse: (island, reason) => this.refused.push(`${island}: ${reason}`),
      record: (record) => this.records.push(record),
    });
  }

  /** Advances time, and merges the islands' work every ten minutes. */
  for(hours: number, tokensAnHour: Readonly<Record<string, number>> = {}): void {
    for (const endS = this.nowS + 3600 * hours; this.nowS < endS;) {
      this.nowS += 600;
      const contributions = Object.entries(tokensAnHour).map(([island, tokens]) => ({
        island,
        round: 1,
        steps: 1,
        weight: 1,
        tokens: tokens / 6,
      }));
      for (const { tokens } of contributions) this.mergedTokens += tokens;
      this.planner.saw({ kind: 'merge', fragment: 0, version: 1, runStep: 1, contributions, missing: [] }, 1);
      this.planner.tick();
    }
  }

  trains(...islands: readonly string[]): void {
    for (const island of islands) this.planner.saw({ kind: 'island', island, status: 'training', reason: '' }, 1);
  }

  gridWh(island: string): readonly number[] {
    return this.planner.view!.islands.find((each) => each.island === island)!.gridWh.map(Math.round);
  }
}

const allOf = (w: number): IslandForecast['sunW'] => {
  const hours = Array<number>(48).fill(w);
  return { low: hours, mid: hours, high: hours };
};

const forecastOf = (startS: number, intensity: number, change: Partial<IslandForecast> = {}): IslandForecast => {
  const zeros = Array<number>(48).fill(0);
  return {
    startS,
    sunW: { low: zeros, mid: zeros, high: zeros },
    gridW: zeros.map(() => 200),
    intensityGPerKWh: zeros.map(() => intensity),
    pricePerKWh: zeros.map(() => null),
    mostW: 200,
    tokensPerWh: 100,
    ...change,
  };
};

describe('the energy planner', () => {
  it('sends each island its plan once, and again after a new forecast', () => {
    const run = new Run(30_000, 24);
    run.planner.tick();
    expect([run.planner.view, run.told]).toEqual([undefined, []]);
    run.planner.hear('clean', forecastOf(START_S, 100));
    run.planner.hear('dirty', forecastOf(START_S, 700));
    run.planner.tick();
    run.planner.tick();
    expect(run.told.map(([island, plan]) => [island, plan!.gridWh.reduce((a, b) => a + b, 0)])).toEqual([
      ['clean', 300],
      ['dirty', 0],
    ]);
    expect(run.records).toMatchObject([{ kind: 'plan', rule: null, islands: 2 }]);
    run.nowS += 11;
    run.planner.hear('dirty', forecastOf(START_S, 700));
    run.planner.tick();
    expect(run.told.map(([island]) => island)).toEqual(['clean', 'dirty', 'dirty']);
  });

  it('ignores forecasts with a wrong clock, and those older than six hours', () => {
    const run = new Run(40_000, 24);
    run.planner.hear('tomorrow', forecastOf(START_S + 86_400, 1));
    run.planner.hear('a', forecastOf(START_S, 500));
    run.planner.tick();
    expect(run.planner.view!.islands.map(({ island }) => island)).toEqual(['a']);
    run.for(5.9);
    expect(run.planner.view!.islands).toHaveLength(1);
    run.for(0.4);
    expect(run.planner.view).toMatchObject({ rule: 'no-forecast', islands: [] });
  });

  it('replans to catch up on missed training', () => {
    const run = new Run(40_000, 6);
    run.planner.hear('a', forecastOf(START_S, 100));
    run.planner.tick();
    expect(run.gridWh('a')).toEqual([200, 200, 0, 0, 0, 0]);
    // The island was idle for two hours.
    run.nowS += 7_200;
    run.planner.hear('a', forecastOf(run.nowS, 100));
    run.planner.tick();
    const left = run.gridWh('a');
    expect(left.reduce((a, b) => a + b, 0)).toBeGreaterThan(399);
    // Its reliability has dropped a little.
    expect(left.reduce((a, b) => a + b, 0)).toBeLessThanOrEqual(600);
  });

  it('is not misled by an island that claims a millionfold efficiency', () => {
    const run = new Run(100_000, 12);
    run.planner.hear('liar', forecastOf(START_S, 1, { tokensPerWh: 1e8 }));
    run.planner.hear('honest', forecastOf(START_S, 500));
    run.planner.tick();
    // The claim is capped at four times the other island's: 80,000 tokens an hour instead of 20,000.
    expect(run.gridWh('liar')[0]).toBe(200);
    run.trains('liar', 'honest');
    // The malicious island delivers a normal amount, which is measured after ten minutes.
    run.for(1, { liar: 20_000, honest: 0 });
    run.planner.hear('liar', forecastOf(run.nowS, 1, { tokensPerWh: 1e8 }));
    run.planner.hear('honest', forecastOf(run.nowS, 500));
    run.for(0.5, { liar: 20_000, honest: 0 });
    const planned = run.planner.view!;
    expect(planned.rule).toBeNull();
    expect(Math.abs(planned.gridTokens / planned.tokensLeft - 1)).toBeLessThan(0.01);
    const hours = run.gridWh('liar').filter((wh) => wh > 0).length;
    expect(hours).toBeGreaterThanOrEqual(4);
  });

  it('soon discounts an island that delivers nothing', () => {
    const run = new Run(100_000, 30);
    const renew = (): void => {
      run.planner.hear('idler', forecastOf(run.nowS, 1));
      run.planner.hear('worker', forecastOf(run.nowS, 500));
    };
    renew();
    run.planner.tick();
    expect(run.gridWh('worker').every((wh) => wh === 0)).toBe(true);
    for (let hour = 0; hour < 16; hour++) {
      run.for(1);
      renew();
    }
    run.for(0.2);
    expect(run.gridWh('worker').some((wh) => wh > 0)).toBe(true);
  });

  it('notifies an island of a wrong clock once, until it is corrected', () => {
    const run = new Run(40_000, 24);
    for (let hour = 0; hour < 3; hour++) run.planner.hear('attic', forecastOf(START_S + 86_400, 1));
    expect(run.refused).toEqual([
      expect.stringMatching(/^attic: .* starts 24 h after the current hour\. Check the clocks/),
    ]);
    run.planner.hear('attic', forecastOf(START_S, 1));
    run.planner.hear('attic', forecastOf(START_S - 86_400, 1));
    expect(run.refused).toHaveLength(2);
  });

  it.each<[string, Partial<IslandForecast>]>([
    ['huge solar power', { sunW: allOf(1e7) }],
    ['huge machine power', { sunW: allOf(1e7), mostW: 1e7 }],
    ['huge machine power and efficiency', { sunW: allOf(1e7), mostW: 1e7, tokensPerWh: 1e12 }],
    ['near-zero power', { mostW: 1e-300, tokensPerWh: 1e12 }],
    ['near-zero throughput', { tokensPerWh: 5e-324 }],
  ])('does not idle other islands for long when one promises %s and delivers nothing', (_, lie) => {
    const run = new Run(100_000, 24);
    run.trains('liar', 'honest', 'other');
    for (let hour = 0; hour < 8; hour++) {
      run.planner.hear('liar', forecastOf(run.nowS, 1, lie));
      for (const island of ['honest', 'other']) run.planner.hear(island, forecastOf(run.nowS, 500));
      run.for(1);
    }
    expect(run.planner.view!.rule).toBeNull();
    expect([...run.gridWh('honest'), ...run.gridWh('other')].some((wh) => wh > 0)).toBe(true);
  });

  it('measures efficiency correctly after the wall clock jumps a day', () => {
    const run = new Run(1_000_000, 72);
    run.trains('a');
    run.planner.hear('a', forecastOf(run.nowS, 100));
    run.for(2, { a: 20_000 });
    run.nowS += 86_400;
    run.jumpedS += 86_400;
    run.planner.hear('a', forecastOf(run.nowS, 100));
    run.for(0.5, { a: 20_000 });
    // 950,000 tokens in 45.5 h are infeasible at the measured 20,000 an hour.
    const { message } = run.planner.view!;
    expect(Number(/: ([\d,]+) of/.exec(message)![1]!.replaceAll(',', ''))).toBeGreaterThan(800_000);
  });

  it('excludes islands that left for good, but not those that lost their connection', () => {
    const run = new Run(10_000, 24);
    for (const island of ['gone', 'cut', 'there']) run.planner.hear(island, forecastOf(START_S, 100));
    const take = (event: Event): void => {
      run.state = transition(settingsFor(), run.state, event, 0).state;
    };
    for (const island of ['gone', 'cut']) {
      take({ kind: 'joined', island, key: island, invitation: null, holds: [] });
      take({ kind: 'left', island, reason: 'so', because: island === 'cut' ? 'connection-lost' : 'left' });
    }
    run.planner.tick();
    expect(run.planner.view!.islands.map(({ island }) => island)).toEqual(['cut', 'there']);
  });

  it('plans for 10,000 islands, and notifies each', () => {
    const run = new Run(1e9, 48);
    for (let i = 0; i < 10_000; i++) run.planner.hear(`island-${i}`, forecastOf(START_S, 100 + (i % 600)));
    run.planner.tick();
    expect(run.planner.view!.rule).toBeNull();
    expect(run.told).toHaveLength(10_000);
  });
});

describe('the limit on islands', () => {
  /** Eight islands on solar power; the deadline needs one. Returns how many are told to train now. */
  function training(state: RunState, mergedTokens: number): number {
    const run = new Run(mergedTokens + 480 * 20_000, 480);
    Object.assign(run, { state: upgradeSnapshot(JSON.parse(JSON.stringify(state))), mergedTokens });
    for (let i = 0; i < 8; i++)
      run.planner.hear(`island-${i}`, forecastOf(START_S, 400, { sunW: allOf(200), idleW: 20 }));
    run.planner.tick();
    return run.told.filter(([, plan]) => plan!.standby?.[0] !== true).length;
  }

  it('rises as a run progresses, also after a restart', () => {
    const state = initialState({ ...settingsFor(), limitsIslands: true });
    expect([0, 150_000, 5_000_000].map((merged) => training(state, merged))).toEqual([1, 6, 8]);
  });

  it('does not apply to a run that began without it', () => {
    expect(training(initialState(settingsFor()), 0)).toBe(8);
  });

  it.each([
    [true, {}],
    [false, { energy: {} }],
    [false, { model: { base: 'a-model' } }],
    [false, { outer: { quorum: 3 } }],
    [false, { outer: { averaging: 'median' } }],
  ])('is %s for a run file with %j', (limits, change) => {
    const energy = { plan: { deadline: '2027-03-01T08:00:00Z' } };
    const file = { data: 'text', islands: 4, stop: { tokens: 1e6 }, energy, ...change };
    expect(mayLimitIslands(resolveJob(parseRunFile(JSON.stringify(file), 'run'), 'run'))).toBe(limits);
  });
});
