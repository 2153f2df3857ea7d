import { describe, expect, it } from 'vitest';
import type { WorldOutcome } from '../../src/api/simulate/world/description.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { IS_SOAK } from '../soak.ts';
import { run, runWarm, scratch, tinyRun, trainInOneProcess } from './command.ts';

type Case = [name: string, outer: object];

/** Other tests train with these strategies too, or compare their rules with a reference. */
const SOAK_CASES: Case[] = [
  ['fedavgm', { strategy: 'fedavgm', innerSteps: 10, rate: 0.5, momentum: 0.5 }],
  ['fedyogi', { strategy: 'fedyogi', innerSteps: 10 }],
  ['decoupled', { strategy: 'decoupled', innerSteps: 12 }],
  ['async', { strategy: 'async', innerSteps: 10, momentum: 0.5 }],
  ['multi-krum', { averaging: 'multi-krum', innerSteps: 10 }],
];

const SHORT = { context: 16, evaluation: { tokens: 512 }, sample: { tokens: 1 }, stop: { steps: 60 } };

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
    const file = tinyRun(folder, name, { ...SHORT, outer, islands, model });
    // A simulation trains the same model as real islands (test/api/simulate/learning.test.ts), without their threads.
    const { status, stdout, stderr } = await run(['simulate', file, '--json'], folder);
    expect(status, stderr).toBe(0);
    const outcome = JSON.parse(stdout) as WorldOutcome;
    const [first, last] = [outcome.curve![0]!, outcome.curve!.at(-1)!];
    expect([outcome.status, first.runStep, last.runStep]).toEqual(['finished', 0, 60]);
    expect(last.loss).toBeLessThan(first.loss - 0.5);
  });

  it('with asynchronous merges and a lossy download codec, islands validate the model that is saved', async () => {
    const outer = { strategy: 'async', innerSteps: 10, momentum: 0.5, downCodec: 'int8' };
    const file = tinyRun(folder, 'one-by-one', { ...SHORT, outer, islands: 2 });
    const { status, stdout, stderr } = await trainInOneProcess(file, folder);
    expect(status, stderr).toBe(0);
    const { validationLoss } = JSON.parse(stdout) as Summary;
    const { loss } = JSON.parse((await runWarm(['eval', 'one-by-one', '--json'], folder)).stdout) as { loss: number };
    expect(validationLoss.after).toBeCloseTo(loss, 3);
    expect(loss).toBeLessThan(validationLoss.before! - 0.5);
  });

  it('warns of a site weight whose name no island has', async () => {
    const outer = { innerSteps: 5, siteWeights: { 'iland-1': 5, 'island-2': 2 } };
    const file = tinyRun(folder, 'misspelled', { ...SHORT, outer, islands: 2, stop: { steps: 10 } });
    const { status, stderr } = await trainInOneProcess(file, folder);
    expect(status, stderr).toBe(0);
    expect(stderr.match(/outer\.siteWeights names .*?\. /g)).toEqual([
      'outer.siteWeights names iland-1, but only these islands have joined so far: island-1, island-2. ',
    ]);
  });

  it('rejects an unknown averaging rule and lists the valid ones', async () => {
    const { status, stderr } = await runWarm(
      ['train', tinyRun(folder, 'bad', { outer: { averaging: 'mode' } })],
      folder,
    );
    expect([status, stderr]).toEqual([2, expect.stringMatching(/outer\.averaging is "mode".*trimmed-mean/s)]);
  });
});
