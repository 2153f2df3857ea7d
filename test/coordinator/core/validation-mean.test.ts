import { describe, expect, it } from 'vitest';
import { combineParts } from '../../../src/coordinator/core/validation/evaluation-answers.ts';
import type { EvaluationPart } from '../../../src/coordinator/core/validation/evaluation-state.ts';
import { describeRecord } from '../../../src/coordinator/report/describe-record.ts';
import { seededRandom } from '../../../src/util/random.ts';
import { LIES } from '../liars.ts';
import { settingsFor, World } from '../world.ts';

/** A part on which `times` islands agree. */
const part = (loss: number, tokens: number, times = 1): EvaluationPart => ({
  wanted: times,
  asked: [],
  passed: [],
  answers: Array.from({ length: times }, (_, i) => ({ island: `${i}`, lossSum: loss * tokens, tokens, correct: null })),
});

describe('the validation loss', () => {
  it('of sites is the mean over all their examples, however much their losses and sizes differ', () => {
    const equal = combineParts([part(0.05, 20), part(0.1, 20), part(0.45, 20)], true)!;
    expect(equal.loss).toBeCloseTo(0.2, 12);
    // (0.4 × 900 + 0.2 × 50 + 0.1 × 50) / 1000
    const unequal = combineParts([part(0.4, 900), part(0.2, 50), part(0.1, 50)], true)!;
    expect([unequal.loss, unequal.tokens]).toEqual([expect.closeTo(0.375, 12), 1000]);
    expect([equal.limited, unequal.limited]).toEqual([undefined, undefined]);
  });

  it('of shared data counts an outlier in full once a second island has confirmed it', () => {
    const { loss, limited } = combineParts([part(1, 10), part(1, 10), part(7, 10, 2)])!;
    expect([loss, limited]).toEqual([3, undefined]);
  });

  it('of shared data limits an unconfirmed outlier, and says so', () => {
    const { loss, tokens, limited } = combineParts([part(1, 10), part(1, 10), part(7, 10)])!;
    expect([loss, limited]).toEqual([4 / 3, { parts: 1, unlimitedLoss: 3 }]);
    const record = { kind: 'evaluation', label: 'after', runStep: 1, loss, tokens, limited: limited!, atS: 0 } as const;
    expect(describeRecord(record)).toMatch(/1\.3333.*1 unconfirmed outlier limited.*without the limit: 3\.0000/);
  });

  it('does not let one site end the run by claiming a perfect score on countless examples', () => {
    const evaluation = { everyMerges: 1, parts: 1, own: true };
    const world = new World({
      settings: settingsFor({}, { stop: { loss: 0.5 }, evaluation, expectedIslands: 4 }),
      islands: 4,
      random: seededRandom(1),
      stepMs: () => 100,
      lies: { 'island-1': LIES['evaluates boastfully'] },
    }).run();
    expect([world.state.lastLoss! < 0.5, world.runStep]).toEqual([true, 50]);
  });
});
