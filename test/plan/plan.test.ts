import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { findSoonest } from '../../src/plan/choose.ts';
import { findPlan, groupOf, judge, MEASURED_NUMBERS_PER_S, parseIslands, type Question } from '../../src/plan/index.ts';
import { clusterLoss } from '../../src/plan/loss.ts';
import { speeded } from '../../src/plan/remedies.ts';

const DAY_S = 86_400;
const HOST = { bitsPerS: 10e9, numbersPerS: MEASURED_NUMBERS_PER_S };
const asked = (parameters: number, islands: object, more: Partial<Question> = {}): Question => ({
  model: { parameters },
  until: { tokens: 20 * parameters },
  groups: [groupOf({ count: 4, ...islands }, {}, 0)],
  host: HOST,
  goal: 'time',
  ...more,
});

describe('a plan', () => {
  it('says how many of 20 islands behind 1 Gbit/s train 107 B soonest, what holds up the others, and with what all would help', () => {
    const question = asked(107e9, { count: 20, uplinkMbitPerS: 1_000 });
    const plan = findPlan(question)!;
    const verdict = judge(question, plan);
    expect(plan.islands).toMatchObject([{ count: 10, devices: 32, fits: true }]);
    expect(plan.innerSteps % plan.exchange.fragments).toBe(0);
    expect(verdict.works).toBe(true);
    expect(verdict.allIslands!.plan.islands[0]).toMatchObject({ count: 20 });
    expect(verdict.allIslands!.obstacles).not.toEqual([]);
    const { times, plan: faster } = verdict.fasterHost!;
    const host = { bitsPerS: times * HOST.bitsPerS, numbersPerS: times * HOST.numbersPerS };
    expect(judge({ ...question, host }, faster).works).toBe(true);
    expect(faster.islands[0]!.usefulShare).toBeGreaterThan(0.9);
  });

  it('has islands add up among each other where the coordinator’s link is the narrow place', () => {
    const host = { ...HOST, bitsPerS: 1e9 };
    const plan = (islands: object) => findPlan(asked(1e9, { count: 16, ...islands }, { host }))!;
    const butterfly = plan({});
    expect(butterfly.exchange.topology).toBe('butterfly');
    expect(butterfly.exchangeS).toBeLessThan(butterfly.exchangeByHostS / 2);
    // Islands with several devices are of PyTorch.
    for (const other of [{ isReached: false }, { devices: 8 }]) expect(plan(other).exchange.topology).toBe('star');
    expect(findPlan(asked(1e9, {}))!.exchange.topology).toBe('star');
  });

  it.each([
    [1e9, 20, 1e8],
    [107e9, 1_000, 1e10],
  ])('takes no longer with more islands: %d parameters behind %d Mbit/s', (parameters, uplinkMbitPerS, bitsPerS) => {
    const days = [4, 16, 64, 256].map(
      (count) => findPlan(asked(parameters, { count, uplinkMbitPerS }, { host: { ...HOST, bitsPerS } }))!.calendarS,
    );
    expect(days).toEqual(days.toSorted((a, b) => b - a));
  });

  it('names the soonest where no plan meets the deadline, and that time is a deadline that can be met', () => {
    const within = (deadlineS: number | undefined) => {
      const question = asked(107e9, { count: 20, uplinkMbitPerS: 1_000 }, { deadlineS });
      const plan = findPlan(question)!;
      return { plan, verdict: judge(question, plan) };
    };
    const late = within(30 * DAY_S);
    expect(late.verdict.obstacles).toEqual([{ kind: 'late' }]);
    expect(within(late.plan.calendarS).verdict.works).toBe(true);
    expect(within(0.99 * late.plan.calendarS).verdict.works).toBe(false);
    // Without a deadline it takes longer, and says that there is a faster way, which costs loss.
    const free = within(undefined);
    expect(free.verdict.sooner).toEqual(late.plan);
    expect(late.verdict.lowerLoss).toEqual(free.plan);
    expect(free.plan.gap.likely).toBeLessThan(late.plan.gap.likely);
  });

  it.each([
    ['they take years', { device: 'rtx-4090', hoursPerDay: 7 }],
    ['one island alone ends lower', {}],
  ])('does not work where %s, and says which links and coordinator, or which model, would', (_, islands) => {
    const question = asked(107e9, { count: 20, uplinkMbitPerS: 20, ...islands });
    const { works, remedies } = judge(question, findPlan(question)!);
    expect(works).toBe(false);
    const { links, host, plan } = remedies!.faster!;
    const faster = speeded(question, links, host);
    expect(findPlan(faster)).toEqual(plan);
    expect(judge(faster, plan).works).toBe(true);
    const half = speeded(question, links / 2, host);
    expect(judge(half, findPlan(half)!).works).toBe(false);
    expect(remedies!.smallerModel!.parameters).toBe(10e9);
  });

  it('never names a plan after which one island alone would have ended lower', () => {
    const question = asked(107e9, { count: 20, uplinkMbitPerS: 1_000 });
    for (const { loss, calendarS, islands } of [findPlan(question)!, findSoonest(question)!])
      expect(loss).toBeLessThan(clusterLoss(107e9, islands[0]!.tokensPerS * calendarS));
  });

  it('counts on no island that others reach behind links like those of homes, unless its file says so', () => {
    const home = { count: 20, device: 'rtx-4090', uplinkMbitPerS: 40, downlinkMbitPerS: 250, hoursPerDay: 7 };
    const planned = (more: object) => {
      const question = asked(1e9, { ...home, ...more });
      const plan = findPlan(question)!;
      return [plan.exchange.topology, judge(question, plan).ifReached?.exchange.topology];
    };
    expect(planned({})).toEqual(['star', 'butterfly']);
    expect(planned({ isReached: false })).toEqual(['star', undefined]);
    expect(planned({ isReached: true })).toEqual(['butterfly', undefined]);
  });

  it('says first that no coordinator can hold a model, where one island has to train it alone', () => {
    const question = asked(405e9, { count: 4 });
    const plan = findPlan(question)!;
    expect(plan.exchange.kind).toBe('alone');
    expect(judge(question, plan).allIslands!.obstacles[0]!.kind).toBe('host-memory');
  });

  it('has a lone island exchange nothing', () => {
    const plan = findPlan(asked(1e9, { count: 1 }))!;
    expect(plan).toMatchObject({ exchange: { kind: 'alone' }, bytesPerMerge: 0, hostMeanBitsPerS: 0 });
  });

  it('takes the least time where nothing costs, or emits, anything', () => {
    const fastest = findPlan(asked(1e9, { count: 8 }))!.calendarS;
    const free = { count: 8, rentPerHour: 0, gCO2ePerKWh: 0 };
    for (const goal of ['cost', 'carbon'] as const)
      expect(findPlan(asked(1e9, free, { goal }))!.calendarS).toBe(fastest);
  });

  it('lets nobody wait where homes have thin links', () => {
    const plan = findPlan(asked(1e8, { device: 'rtx-4090', uplinkMbitPerS: 20, downlinkMbitPerS: 100 }))!;
    expect(plan.exchange.kind).toBe('decoupled');
    expect(plan.islands[0]!.usefulShare).toBeGreaterThan(0.9);
  });

  it('says that a model does not fit on the devices that were named', () => {
    const question = asked(107e9, { devices: 8 });
    expect(judge(question, findPlan(question)!).obstacles).toContainEqual({ kind: 'memory', island: 'h100 1' });
  });

  it('leaves out who emits most, where the others meet the deadline', () => {
    const [clean, dirty] = [
      { name: 'clean', gCO2ePerKWh: 30 },
      { name: 'dirty', gCO2ePerKWh: 700 },
    ].map((island, i) => groupOf({ ...island, count: 4, devices: 8 }, {}, i));
    const groups = [dirty!, clean!];
    const alone = findPlan(asked(1e9, {}, { groups: [clean!] }))!;
    const within = (deadlineS: number) => findPlan(asked(1e9, {}, { groups, goal: 'carbon', deadlineS }))!;
    expect(within(1.1 * alone.calendarS).islands.map(({ name }) => name)).toEqual(['clean']);
    expect(within(0.7 * alone.calendarS).islands.map(({ name }) => name)).toEqual(['clean', 'dirty']);
  });

  it('trains until a loss, and says when none leads there', () => {
    const until = (loss: number) => findPlan(asked(1e9, {}, { until: { loss } }));
    expect(until(2.6)!.tokens).toBeLessThan(until(2.5)!.tokens);
    expect(until(2.5)!.loss).toBeCloseTo(2.5, 6);
    expect(until(2.1)).toBeUndefined();
  });

  it('takes twice as long where there is energy for half of the day, with the same energy', () => {
    const [always, half] = [24, 12].map((hoursPerDay) => findPlan(asked(1e9, { hoursPerDay }))!);
    expect(half!.calendarS / always!.calendarS).toBeCloseTo(2, 6);
    expect(half!.energyWh).toBeCloseTo(always!.energyWh, 3);
  });
});

describe('an islands file', () => {
  it('is read as the example has it', () => {
    const islands = parseIslands(readFileSync('examples/islands.yaml', 'utf8'), 'islands.yaml');
    expect(islands.map((island, i) => groupOf(island, {}, i).count)).toEqual([2, 1, 40]);
  });

  it('names what is wrong in it', () => {
    expect(() => parseIslands('islands: [{ uplinkMbitPerSec: 3 }]', 'a.yaml')).toThrow(/a\.yaml:1:.*uplinkMbitPerSec/);
    expect(() => parseIslands('islands: [{ hours: 3 }]', 'a.yaml')).toThrow(
      expect.objectContaining({ remedy: 'Did you mean hoursPerDay?' }),
    );
  });
});
