import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import type { Curve } from '../../src/api/schemas/history.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { loadWeights, saveWeights } from '../../src/ml/models/hugging-face.ts';
import { writeTinyBase } from '../ml/models/tiny-base.ts';
import { forkedPython, PYTHON } from '../pytorch/python.ts';
import { IS_SOAK } from '../soak.ts';
import { reportIn, runWarm, scratch, trainInOneProcess } from './command.ts';

/** The summary's losses are those of the saved files and of the unquantized base, as `eval` measures them. */

if (PYTHON !== undefined) process.env.HELIOTROPE_PYTHON = forkedPython();
const folder = scratch();
const base = path.join(folder, 'base');
writeTinyBase('llama-untied-mha', base);
// Larger weights make confident predictions, which quantization changes.
const { model, parameters } = loadWeights(base);
const scaled = [...parameters].map(([name, values]) => [name, values.map((x) => (x === 1 ? 1 : 8 * x))] as const);
saveWeights(base, { model, parameters: new Map(scaled) });
writeFileSync(path.join(folder, 'a.txt'), 'Frost covers the barn, and the pump waits for noon. '.repeat(100));

async function train(name: string, quantization: string, steps: number, more: object = {}): Promise<Summary> {
  const file = path.join(folder, `${name}.yaml`);
  const run = { name, model: { base, lora: { rank: 4 }, quantization }, data: 'a.txt', context: 8, batch: 8 };
  writeFileSync(file, JSON.stringify({ ...run, islands: 1, stop: { steps }, sample: { tokens: 1 }, ...more }));
  const { status, stdout, stderr } = await trainInOneProcess(file, folder);
  expect(status, stderr).toBe(0);
  return JSON.parse(stdout) as Summary;
}

const TWO_ISLANDS = { islands: 2, outer: { innerSteps: 10, tailAverage: 4 } };

it.each([
  ['int8', TWO_ISLANDS],
  ...(PYTHON === undefined ? [] : [['nf4', {}] as const]),
  ...(IS_SOAK ? [['int8', {}] as const] : []),
])(
  'after %s training, the original or a clearly better merge is saved and reported (%j)',
  { timeout: 300_000 },
  async (quantization, more) => {
    const name = `${quantization}-${Object.keys(more).length}`;
    const { validationLoss, adapterMerge, lossNotice } = await train(name, quantization, 40, more);
    const { originalLoss, dequantizedLoss, into } = adapterMerge!;
    expect(lossNotice).toBeUndefined();
    expect(validationLoss.after).toBe(into === 'original' ? originalLoss : dequantizedLoss);
    expect(into).toBe(
      originalLoss! - dequantizedLoss! > 0.01 * Math.max(1, originalLoss!) ? 'dequantized' : 'original',
    );
    expect(dequantizedLoss).toBeCloseTo(validationLoss.onIslands!.after!, 3);
    const { loss } = JSON.parse((await runWarm(['eval', name, '--json'], folder)).stdout) as { loss: number };
    expect(loss).toBeCloseTo(validationLoss.after!, 3);

    const unquantized = await train(`${name}-none`, 'none', 1, { islands: 'islands' in more ? more.islands : 1 });
    expect(unquantized.adapterMerge).toBeUndefined();
    expect(validationLoss.before).toBeCloseTo(unquantized.validationLoss.before!, 4);
    expect(validationLoss.onIslands!.before).not.toBeCloseTo(validationLoss.before!, 4);

    const run = path.join(folder, 'runs', name);
    for (const file of ['README.md', 'adapter/adapter_base.md'])
      for (const each of [originalLoss!, dequantizedLoss!])
        expect(readFileSync(path.join(run, file), 'utf8').replaceAll('\\', '')).toContain(each.toFixed(4));
    expect(reportIn(run)[`/v1/runs/${name}`]).toMatchObject({
      validationLoss: validationLoss.after,
      modelNotices: [
        expect.stringContaining(`The saved model is ${into === 'original' ? 'the original' : 'that copy'}`),
      ],
    });
    // The chart begins and ends with the summary's losses, not with those of the quantized base.
    const drawn = (reportIn(run)[`/v1/runs/${name}/curve`] as Curve).validationLoss.filter((loss) => loss !== null);
    expect([drawn[0], drawn.at(-1)]).toEqual([validationLoss.before, validationLoss.after]);
  },
);
