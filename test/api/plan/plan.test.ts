import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { findFastestPlan } from '../../../src/api/plan/choose.ts';
import {
  findPlan,
  groupOf,
  judge,
  MEASURED_NUMBERS_PER_S,
  parseIslands,
  type Question,
} from '../../../src/api/plan/index.ts';
import { clusterLoss } from '../../../src/api/plan/loss.ts';
import { withSpeedup } from '../../../src/api/plan/remedies.ts';
import { planLines } from '../../../src/coordinator/report/plan-text.ts';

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
  it('gives LoRA the loss and efficiency of `bench scaling`, and not those of pretraining', () => {
    const model = { parameters: 135e6, adapter: { parameters: 1e5, deviceBytes: 1e9, batchTokens: 16_384 } };
    const question = asked(model.parameters, {}, { model });
    const plan = findPlan(question)!;
    // scaling.long.4 is 62 % efficient, and ends 0.56 % above one island.
    expect(plan.gap.likely).toBeCloseTo(0.0056, 3);
    expect(planLines(question, plan, judge(question, plan)).join()).toMatch(
      /same loss with about 6[23]\s% of the tokens/,
    );
  });

  it('finds the fastest subset of 20 islands at 1 Gbit/s for 107 B parameters, the bottleneck, and the remedy', () => {
    // The bucket's link is no faster than one island's.
    const question = asked(107e9, { count: 20, uplinkMbitPerS: 1_000 }, { host: { ...HOST, bitsPerS: 1e9 } });
    const plan = findPlan(question)!;
    const verdict = judge(question, plan);
    expect(plan.islands).toMatchObject([{ count: 10, devices: 32, fits: true }]);
    expect(plan.innerSteps % plan.exchange.fragments).toBe(0);
    expect(verdict.works).toBe(true);
    expect(verdict.allIslands!.plan.islands[0]).toMatchObject({ count: 20 });
    expect(verdict.allIslands!.obstacles).not.toEqual([]);
    const { times, plan: faster } = verdict.fasterHost!;
    const host = { bitsPerS: times * 1e9, numbersPerS: times * HOST.numbersPerS };
    expect(judge({ ...question, host }, faster).works).toBe(true);
    expect(faster).toMatchObject({ innerSteps: 100, exchange: { kind: 'decoupled', fragments: 4, codec: 'int4' } });
    // A step is 6 N FLOP per token on 32 H100s at 40 % utilization. A quarter of the model, at 4 bits and a float32 scale
    // per 256 values, goes up and down through 73 % of a twentieth of the bucket's link. Merging adds one step.
    const stepS = (6 * 107e9 * faster.batchTokens) / (32 * 989e12 * 0.4);
    const transferS = (2 * (107e9 / 4) * (4 + 32 / 256)) / ((0.73 * host.bitsPerS) / 20);
    const discardedSteps = Math.round(transferS / stepS) + 1;
    expect(faster.islands).toMatchObject([{ count: 20, usefulShare: 100 / (100 + discardedSteps) }]);
  });

  it('chooses butterfly all-reduce if the coordinator’s bandwidth is the bottleneck', () => {
    const host = { ...HOST, bitsPerS: 1e9 };
    const plan = (islands: object) => findPlan(asked(1e9, { count: 16, ...islands }, { host }))!;
    const butterfly = plan({});
    expect(butterfly.exchange.topology).toBe('butterfly');
    expect(butterfly.exchangeS).toBeLessThan(butterfly.exchangeByHostS / 2);
    // Islands with several devices run PyTorch.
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

  it('returns the fastest plan if none meets the deadline, and its duration is a feasible deadline', () => {
    const within = (deadlineS: number | undefined) => {
      const question = asked(107e9, { count: 20, uplinkMbitPerS: 1_000 }, { deadlineS });
      const plan = findPlan(question)!;
      return { plan, verdict: judge(question, plan) };
    };
    const late = within(30 * DAY_S);
    expect(late.verdict.obstacles).toEqual([{ kind: 'late' }]);
    expect(within(late.plan.calendarS).verdict.works).toBe(true);
    expect(within(0.99 * late.plan.calendarS).verdict.works).toBe(false);
    // Without a deadline the plan takes longer, and mentions a faster alternative with a higher loss.
    const free = within(undefined);
    expect(free.verdict.sooner).toEqual(late.plan);
    expect(late.verdict.lowerLoss).toEqual(free.plan);
    expect(free.plan.gap.likely).toBeLessThan(late.plan.gap.likely);
  });

  it.each([
    ['training takes years', { hoursPerDay: 7 }, 10e9],
    ['a single island reaches a lower loss', { uplinkMbitPerS: 19 }, 9e9],
  ])('is impractical where %s, and suggests faster links and host, or a smaller model', (_, islands, smaller) => {
    const question = asked(107e9, { count: 20, uplinkMbitPerS: 20, ...islands });
    const { works, remedies } = judge(question, findPlan(question)!);
    expect(works).toBe(false);
    const { links, host, plan } = remedies!.faster!;
    const faster = withSpeedup(question, links, host);
    expect(findPlan(faster)).toEqual(plan);
    expect(judge(faster, plan).works).toBe(true);
    const half = withSpeedup(question, links / 2, host);
    expect(judge(half, findPlan(half)!).works).toBe(false);
    expect(remedies!.smallerModel!.parameters).toBe(smaller);
  });

  it('never returns a plan that a single island would beat on loss', () => {
    const question = asked(107e9, { count: 20, uplinkMbitPerS: 1_000 });
    for (const { loss, calendarS, islands } of [findPlan(question)!, findFastestPlan(question)!])
      expect(loss).toBeLessThan(clusterLoss(107e9, islands[0]!.tokensPerS * calendarS));
  });

  it('assumes that islands on home links are unreachable unless the file says otherwise', () => {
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

  it('spreads a large model over merge workers of 16 GB, which a single island needs too', () => {
    expect(findPlan(asked(8e9, {}))!.workers).toBeUndefined();
    for (const count of [1, 4]) {
      const { workers, hostMemoryBytes, islands } = findPlan(asked(107e9, { count }))!;
      expect(hostMemoryBytes).toBeLessThan(2e9);
      expect(workers!.memoryBytes).toBeLessThanOrEqual(16e9);
      // Float32 weights; and two checkpoints with the momentum.
      expect(workers!.count * workers!.memoryBytes).toBeGreaterThan(4 * 107e9);
      expect(workers!.bucketBytes).toBeGreaterThan(2 * 8 * 107e9);
      expect(islands[0]!.rankBytes! * islands[0]!.devices).toBeGreaterThan(4 * 107e9);
    }
  });

  it('adds merge workers as the islands grow in number', () => {
    const [few, many] = [4, 16].map((count) => findPlan(asked(107e9, { count, uplinkMbitPerS: 10_000 }))!);
    expect(many!.workers!.count / few!.workers!.count).toBeGreaterThan(2);
  });

  it('has no communication for a single island', () => {
    const plan = findPlan(asked(1e9, { count: 1 }))!;
    expect(plan).toMatchObject({ exchange: { kind: 'alone' }, bytesPerMerge: 0, hostMeanBitsPerS: 0 });
  });

  it('minimizes time if cost or emissions are zero', () => {
    const fastest = findPlan(asked(1e9, { count: 8 }))!.calendarS;
    const free = { count: 8, rentPerHour: 0, gCO2ePerKWh: 0 };
    for (const goal of ['cost', 'carbon'] as const)
      expect(findPlan(asked(1e9, free, { goal }))!.calendarS).toBe(fastest);
  });

  it('avoids waiting on slow home links', () => {
    const plan = findPlan(asked(1e8, { device: 'rtx-4090', uplinkMbitPerS: 20, downlinkMbitPerS: 100 }))!;
    expect(plan.exchange.kind).toBe('decoupled');
    expect(plan.islands[0]!.usefulShare).toBeGreaterThan(0.9);
  });

  it('reports a model that does not fit on the given GPUs', () => {
    const question = asked(107e9, { devices: 8 });
    expect(judge(question, findPlan(question)!).obstacles).toContainEqual({ kind: 'memory', island: 'h100 1' });
  });

  it('approves no model that one machine of gaming cards cannot hold, and says how many GPUs one needs', () => {
    const linesOf = (parameters: number, islands: object) => {
      const question = asked(parameters, { count: 8, device: 'rtx-4090', ...islands });
      const plan = findPlan(question)!;
      return planLines(question, plan, judge(question, plan)).join('\n');
    };
    expect(linesOf(10e9, {})).toMatch(/^No.*does not fit.*at most 8/s);
    expect(linesOf(10e9, { devices: 16 })).toMatch(/^No.*does not fit.*at most 8/s);
    // Muon's state alone takes 12 bytes per parameter.
    expect(linesOf(3e9, { devices: 1 })).toMatch(/^No.*does not fit/s);
    expect(linesOf(3e9, {})).toMatch(/^Yes.*shard the model: each island is one machine with [24] GPUs/s);
    expect(linesOf(107e9, { device: 'h100' })).toMatch(/a cluster.*the Python island under torchrun/);
  });

  it('gains no speed from more GPUs than a batch has sequences', () => {
    const [many, more] = [512, 1_024].map((devices) => asked(150e6, { count: 1, devices })) as [Question, Question];
    const plan = findPlan(more)!;
    expect(plan.calendarS).toBeCloseTo(findPlan(many)!.calendarS, 6);
    // 312 k tokens in sequences of 2,048.
    expect(planLines(more, plan, judge(more, plan)).join()).toMatch(/under torchrun.*only 153 of the GPUs/);
  });

  it("says so where only the user's own loop can train the model", () => {
    // One gathered layer of Llama 3.1 405B, with its gradients and buffers, takes 64 GB.
    const question = asked(405e9, { count: 1 }, { until: { tokens: 1e9 } });
    const plan = findPlan(question)!;
    const verdict = judge(question, plan);
    expect(verdict).toMatchObject({ works: false, obstacles: [{ kind: 'own-loop' }] });
    expect(planLines(question, plan, verdict)[0]).toMatch(/^Only with your own training loop/);
  });

  it('omits the highest emitters if the others meet the deadline', () => {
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

  it('trains to a target loss, and reports an unreachable one', () => {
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
  it('parses the example', () => {
    const islands = parseIslands(readFileSync('examples/islands.yaml', 'utf8'), 'islands.yaml');
    expect(islands.map((island, i) => groupOf(island, {}, i).count)).toEqual([2, 1, 40]);
  });

  it('reports invalid entries', () => {
    expect(() => parseIslands('islands: [{ uplinkMbitPerSec: 3 }]', 'a.yaml')).toThrow(/a\.yaml:1:.*uplinkMbitPerSec/);
    expect(() => parseIslands('islands: [{ hours: 3 }]', 'a.yaml')).toThrow(
      expect.objectContaining({ remedy: 'Did you mean hoursPerDay?' }),
    );
  });
});
