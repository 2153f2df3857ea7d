import { describe, expect, it } from 'vitest';
import { sideFigures, tables } from '../../bench/race/report.ts';
import { costOf, phasesOf, type Run } from '../../bench/race/runs.ts';
import { figureOf, nextLength, type Rule } from '../../bench/race/verdict.ts';

// All expected values are calculated by hand from the runs in each test.

const run = (wallS: number, loss: number, more: Partial<Run> = {}): Run => ({
  ...{ beganMs: 0, checkout: 'a', wallS, cpuS: 2 * wallS, energyWh: 0.5, uploadBytes: 18e6, loss, ...more },
});
const SPEEDUP: Rule = { id: 'speedup', kind: 'speedup', target: 1.5, lossTolerance: 0.01, lossExponent: 0.1 };
const TIME: Rule = { id: 'torchft', kind: 'time', target: 0.7, lossTolerance: 0, lossExponent: 0.1 };

/** Runs what the rule asks for. A run of ours takes 10 s, and 1 s for each percent of the peer's tokens. */
function race(rule: Rule, peer: readonly Run[], lossOf: (length: number, repeat: number) => number) {
  const ours = new Map<number, readonly Run[]>();
  const lengths: number[] = [];
  for (let length = nextLength(rule, ours, peer); length !== undefined; length = nextLength(rule, ours, peer)) {
    const earlier = ours.get(length) ?? [];
    ours.set(length, [...earlier, run(10 + length, lossOf(length, earlier.length))]);
    lengths.push(length);
  }
  return { lengths, ...figureOf(rule, ours, peer) };
}

describe('a figure', () => {
  it('is the ratio of the medians, and states the repeats and their range', () => {
    const peer = [run(400, 4), run(165, 4), run(176, 4)];
    expect(race(SPEEDUP, peer, () => 4.03)).toMatchObject({
      ...{ lengths: [100, 100, 100], id: 'race.speedup', value: expect.closeTo(1.6), target: '≥ 1.5', met: true },
      note: expect.stringContaining('against 176 s (median of 3, 165 to 400); test loss 4.030 against 4.000'),
    });
  });

  it('takes the time of a longer run if our loss is too high', () => {
    // (4.1 / 4.04)^10 = 1.16, which is rounded up to 120 %.
    const result = race(SPEEDUP, [run(176, 4)], (length) => (length < 120 ? 4.1 : 4.02));
    expect(result).toMatchObject({ lengths: [100, 120], value: expect.closeTo(176 / 130), met: false });
    expect(result.note).toContain('ours with 120 % of the tokens (at equal tokens: 1.60, loss 4.100)');
  });

  it('is missed at any speed if no run reaches the loss', () => {
    const result = race(TIME, [run(1_000, 4)], () => 4.001);
    expect(result).toMatchObject({ lengths: [100, 105, 110, 115, 120], value: expect.closeTo(0.13), met: false });
    expect(result.note).toMatch(/^LOSS NOT REACHED/);
  });

  it('takes the time of a shorter run if our loss is clearly lower', () => {
    // (3.8 / 4)^10 = 0.599
    const result = race(TIME, [run(140, 4)], (length) => (length === 100 ? 3.8 : 3.99));
    expect(result).toMatchObject({ lengths: [100, 60], value: 0.5, target: '≤ 0.7', met: true });
  });

  it('never counts a shorter run that misses the loss', () => {
    const result = race(TIME, [run(140, 4)], (length) => (length === 100 ? 3.8 : 4.01));
    expect(result).toMatchObject({ lengths: [100, 60, 80, 90, 95], value: 110 / 140, met: false });
  });

  it('does not count a shorter run whose first repeat was lucky', () => {
    const peer = [run(140, 4), run(140, 4), run(140, 4)];
    const lossOf = (length: number, repeat: number) => (length === 100 ? 3.8 : repeat === 0 ? 3.99 : 4.05);
    expect(race(TIME, peer, lossOf).value).toBeGreaterThan(70 / 140);
  });

  it('does not spend the tolerance on a shorter run', () => {
    expect(race(SPEEDUP, [run(176, 4)], () => 3.99).lengths).toEqual([100]);
  });

  it('keeps the length of a fixed run file, and its condition on the loss', () => {
    const rule = { ...TIME, lossExponent: undefined };
    expect(race(rule, [run(220, 0.5)], () => 0.3)).toMatchObject({ lengths: [100], value: 0.5, met: true });
    expect(race(rule, [run(220, 0.5)], () => 0.51)).toMatchObject({ lengths: [100], value: 0.5, met: false });
  });

  it('compares CPU time for the overhead', () => {
    const peer = [run(110, Number.NaN, { cpuS: 550 })];
    expect(race({ id: 'overhead', kind: 'cpu', target: 0.5 }, peer, () => Number.NaN)).toMatchObject({
      ...{ value: 0.4, met: true },
    });
  });

  it.each([
    [{}, false],
    [{ checkout: 'b' }, true],
    [{ beganMs: -3 * 3_600_000 }, true],
  ])('says whether a peer with %j ran in another sitting', (more, isSaid) => {
    expect(race(TIME, [run(140, 4, more)], () => 4).note.includes('sitting')).toBe(isSaid);
  });
});

describe('a run', () => {
  const usage = (beganS: number, endedS: number, sentBytes: number) => ({
    ...{ beganMs: 1_000 * beganS, endedMs: 1_000 * endedS, cpuS: 10, energyWh: 1, sentBytes },
  });
  const cost = costOf([usage(103, 118, 4e6), usage(103, 120, 6e6)], [usage(100, 119, 50e6)]);

  it('lasts from the first command to the last, and costs what all machines used', () => {
    expect(cost).toEqual({ beganMs: 100_000, wallS: 20, cpuS: 30, energyWh: 3, uploadBytes: 5e6 });
  });

  it('has each second in one phase', () => {
    const span = (name: string, beganS: number, tookS: number) => ({
      name,
      beganMs: 1e3 * beganS,
      tookMs: 1e3 * tookS,
    });
    const first = [span('evaluate', 103, 1), span('step', 104, 4), span('evaluate', 108, 2), span('step', 111, 4)];
    const second = [span('step', 106, 5), span('wait', 111, 1), span('step', 112, 5), span('evaluate', 117, 2)];
    expect(phasesOf(cost, [first, second])).toEqual({ start: 5, steps: 9, validation: 1, exchange: 1, finish: 4 });
  });
});

it('reports the medians of each side, and the phases of its median run', () => {
  const phases = (steps: number) => ({ phases: { start: 5, steps, validation: 2, exchange: 1, finish: 2 } });
  const runs = [run(130, 3.7, phases(120)), run(100, 3.8, phases(90)), run(110, 3.6, phases(100))];
  const ours = { id: 'pretraining.heliotrope', task: 'Pretraining', label: 'Heliotrope', runs };
  const peer = { id: 'pretraining.ddp', task: 'Pretraining', label: 'DDP', runs: [run(422, 3.635)] };
  expect(tables([ours, peer]).match(/^\| Pretraining.*/gm)).toEqual([
    '| Pretraining | Heliotrope | 110 | 3.700 | 18 | 220.0 | 0.500 |',
    '| Pretraining | DDP | 422 | 3.635 | 18 | 844.0 | 0.500 |',
    '| Pretraining | Heliotrope | 5.0 | 100.0 | 2.0 | 1.0 | 2.0 |',
  ]);
  expect(sideFigures(peer).map(({ id }) => id.split('.').at(-1))).toEqual(['time', 'loss', 'upload', 'cpu', 'energy']);
});
