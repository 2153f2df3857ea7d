import { describe, expect, it } from 'vitest';
import type { Summary } from '../../src/report/summary.ts';
import { IS_SOAK } from '../soak.ts';
import { run, scratch, tinyRun, trainInOneProcess } from './command.ts';

type Case = [name: string, outer: object];

/** Other tests train with these strategies too, or compare their rules with a reference. */
const SOAK_CASES: Case[] = [
  ['fedavgm', { strategy: 'fedavgm', innerSteps: 10, rate: 0.5, momentum: 0.5 }],
  ['fedyogi', { strategy: 'fedyogi', innerSteps: 10 }],
  ['decoupled', { strategy: 'decoupled', innerSteps: 12 }],
  ['async', { strategy: 'async', innerSteps: 10, momentum: 0.5 }],
  ['multi-krum', { averaging: 'multi-krum', innerSteps: 10 }],
];

describe('every strategy and rule trains a real model', () => {
  const folder = scratch();

  it.each<Case>([
    ['fedadam', { strategy: 'fedadam', innerSteps: 10 }],
    ['streaming', { strategy: 'streaming', innerSteps: 12, fragments: 3 }],
    ['fedprox', { strategy: 'fedprox', innerSteps: 10, proximal: 0.1 }],
    ['muloco', { strategy: 'muloco', innerSteps: 12 }],
    ['sparseloco', { strategy: 'sparseloco', innerSteps: 5, upCodec: 'top-1/8+int4' }],
    [
      'dilocox',
      {
        strategy: 'dilocox',
        innerSteps: 10,
        rate: 0.5,
        momentum: 0.3,
        upCodec: 'low-rank-16+int8',
        downCodec: 'int8',
        overlapSteps: 5,
      },
    ],
    ['fedbuff', { strategy: 'fedbuff', innerSteps: 10 }],
    ['one island a round', { strategy: 'fedavg', innerSteps: 10, sampling: { sites: 1 } }],
    [
      'diloco, fragments of layers',
      { strategy: 'diloco', innerSteps: 12, momentum: 0.5, fragments: 3, fragmentation: 'strided', upCodec: 'bf16' },
    ],
    ['median', { averaging: 'median', innerSteps: 10 }],
    ...(IS_SOAK ? SOAK_CASES : []),
  ])('%s', async (name, outer) => {
    // Robust averaging needs enough islands to leave one out.
    const islands = 'averaging' in outer ? 4 : 2;
    // Three fragments of whole layers need two layers.
    const model = { layers: 'fragments' in outer ? 2 : 1, width: 32, heads: 2 };
    const file = tinyRun(folder, name, { outer, islands, model, stop: { steps: 60 } });
    const { status, stdout, stderr } = await trainInOneProcess(file, folder);
    expect(status, stderr).toBe(0);
    const { validationLoss, steps } = JSON.parse(stdout) as Summary;
    expect(steps).toBe(60);
    expect(validationLoss.after!).toBeLessThan(validationLoss.before! - 0.5);
  });

  it('with asynchronous merges and a lossy download codec, islands validate the model that is saved', async () => {
    const outer = { strategy: 'async', innerSteps: 10, momentum: 0.5, downCodec: 'int8' };
    const file = tinyRun(folder, 'one-by-one', { outer, stop: { steps: 60 } });
    const { status, stdout, stderr } = await trainInOneProcess(file, folder);
    expect(status, stderr).toBe(0);
    const { validationLoss } = JSON.parse(stdout) as Summary;
    const { loss } = JSON.parse((await run(['eval', 'one-by-one', '--json'], folder)).stdout) as { loss: number };
    expect(validationLoss.after).toBeCloseTo(loss, 3);
    expect(loss).toBeLessThan(validationLoss.before! - 0.5);
  });

  it('rejects an unknown averaging rule and lists the valid ones', async () => {
    const { status, stderr } = await run(['train', tinyRun(folder, 'bad', { outer: { averaging: 'mode' } })], folder);
    expect([status, stderr]).toEqual([2, expect.stringMatching(/outer\.averaging is "mode".*trimmed-mean/s)]);
  });
});
