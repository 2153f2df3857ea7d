import { describe, expect, it } from 'vitest';
import { stringify } from 'yaml';
import { validationIntervalOf } from '../../../src/coordinator/config/defaults/validation-defaults.ts';
import { writtenOf } from '../../../src/coordinator/config/draft.ts';
import { resolve } from '../../../src/coordinator/config/resolve.ts';
import { resolveRunFile, writeRunFile } from '../../../src/coordinator/config/run-file.ts';

const NEW_MODEL = { model: { layers: 5, width: 128, heads: 4 }, data: 'text.txt', islands: 2, stop: { steps: 300 } };
const jobOf = (more = {}) => resolveRunFile(stringify({ ...NEW_MODEL, ...more }), 'run.yaml', '.');
const HELD_OUT = 1e6;

describe('the default size of a validation', () => {
  it.each([
    [32, 8_192],
    [128, 8_192],
    [256, 16_384],
    [2_048, 32_768],
  ])('is 64 sequences of %i tokens, within its limits', (context, tokens) => {
    expect(jobOf({ context }).evaluation.tokens).toBe(tokens);
  });

  it('is the same for other models, batches, islands and lengths', () => {
    const other = { model: { layers: 12, width: 768 }, batch: 64, islands: 9, stop: { steps: 90_000 } };
    expect(jobOf(other).evaluation.tokens).toBe(jobOf().evaluation.tokens);
  });

  it('stays when the length follows from the data, and when the run is stored', () => {
    const job = jobOf({ stop: { epochs: 2 } });
    const data = { training: 1e6, validation: HELD_OUT, targets: { perStep: 1_024, perEpoch: 1e6 } };
    expect(resolve(writtenOf(job), { data }).job.evaluation.tokens).toBe(8_192);
    expect(resolveRunFile(writeRunFile(jobOf()), 'run.yaml', '.').evaluation.tokens).toBe(8_192);
  });

  it.each([
    ['a written size', { evaluation: { tokens: 32_768 } }],
    ['a fine-tune', { model: { base: 'owner/name' } }],
    ['a federation', { data: { paths: 'text.txt', private: true } }],
    [
      'a mixture',
      {
        data: {
          sources: [
            { name: 'a', paths: 'a.txt' },
            { name: 'b', paths: 'b.txt' },
          ],
        },
      },
    ],
  ])('does not shrink for %s', (_, more) => {
    expect(jobOf(more).evaluation.tokens).toBe(32_768);
  });
});

describe('the interval between validations', () => {
  /** The FLOPs of all validations over those of training: 2 and 6 per parameter and token (Kaplan et al., 2020). */
  function costOf(job) {
    const validations = 1 + Math.ceil(job.stop.steps / (job.outer.innerSteps * validationIntervalOf(job, HELD_OUT)));
    const trained = job.stop.steps * job.islands * job.batch * job.context;
    return { validations, share: (2 * validations * job.evaluation.tokens) / (6 * trained) };
  }

  it.each([
    [2, 300],
    [1, 1_000],
    [2, 2_000],
    [4, 400],
    [8, 10_000],
  ])('keeps validation to about three percent with %i islands and %i steps', (islands, steps) => {
    const { validations, share } = costOf(jobOf({ islands, stop: { steps } }));
    expect(share).toBeLessThan(0.035);
    expect(validations).toBeGreaterThanOrEqual(7);
  });

  it('leaves a short run six validations after the initial one, whatever they cost', () => {
    expect(costOf(jobOf({ islands: 1, batch: 1, stop: { steps: 240 } })).validations).toBe(7);
  });

  it('follows evaluation.maxTimeShare', () => {
    const { share } = costOf(jobOf({ stop: { steps: 3_000 }, evaluation: { maxTimeShare: 0.01 } }));
    expect(share).toBeGreaterThan(0.005);
    expect(share).toBeLessThan(0.01);
  });

  it.each([
    ['a written interval', { evaluation: { everyMerges: 1 } }],
    ['early stopping', { stop: { steps: 300, patience: 3 } }],
    ['a target loss', { stop: { steps: 300, loss: 3 } }],
    ['a run without a known length', { stop: { minutes: 5 } }],
  ])('is not lengthened for %s', (_, more) => {
    const job = jobOf(more);
    expect(validationIntervalOf(job, HELD_OUT)).toBe(job.evaluation.everyMerges);
  });
});
