import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import type { WorldOutcome } from '../../../src/api/simulate/world/description.ts';
import { openWeights } from '../../../src/ml/models/hugging-face.ts';
import { PACKAGE_FOLDER } from '../../../src/util/package.ts';
import { ROOT, run, scratch, tinyRun, trainInOneProcess } from '../../e2e/command.ts';
import { firstVariants } from '../../soak.ts';

const digits = {
  data: { images: path.join(ROOT, 'data/digits/images.idx.gz'), labels: path.join(ROOT, 'data/digits/labels.idx.gz') },
  model: { architecture: 'mlp', hidden: [16] },
  tokenizer: undefined,
  context: undefined,
};
const plain = { optimizer: 'sgd', rate: 0.1, sgdMomentum: 0, warmUpSteps: 0 };

/** Maximum absolute difference between two saved models, by parameter name. */
function differences(a: string, b: string): Readonly<Record<string, number>> {
  const [one, other] = [openWeights(a), openWeights(b)];
  const apart = (name: string): number => {
    const numbers = other.parameters.get(name)!;
    return one.parameters.get(name)!.reduce((most, x, i) => Math.max(most, Math.abs(x - numbers[i]!)), 0);
  };
  const found = Object.fromEntries([...one.parameters.keys()].map((name) => [name, apart(name)]));
  one.close();
  other.close();
  return found;
}

/** Total traffic of all islands in the output of `heliotrope train --json`. */
function exchangedIn(summary: string): number {
  const { islandDetails } = JSON.parse(summary) as {
    readonly islandDetails: readonly { readonly sentBytes: number; readonly receivedBytes: number }[];
  };
  return islandDetails.reduce((sum, { sentBytes, receivedBytes }) => sum + sentBytes + receivedBytes, 0);
}

describe('heliotrope simulate with a run file', () => {
  const folder = scratch();

  it.each(
    firstVariants<[string, Record<string, unknown>]>(2, [
      ['the default rule, with Muon and two bits', { islands: 2 }],
      [
        'FedAvg, where two of four train each round',
        { ...digits, inner: plain, outer: { strategy: 'fedavg', innerSteps: 5, sampling: { sites: 2 } } },
      ],
      [
        'SCAFFOLD, whose islands keep control variates',
        { ...digits, inner: { rate: 0.1 }, outer: { strategy: 'scaffold', innerSteps: 5, sampling: { sites: 2 } } },
      ],
      [
        'shared slow momentum',
        { islands: 2, inner: { slowMomentum: {} }, outer: { innerSteps: 4, shareMomentumEvery: 2 } },
      ],
    ]),
  )('gives a model bit-identical to a real run: %s', async (name, more) => {
    const file = tinyRun(folder, name.replaceAll(/\W+/g, '-'), { stop: { steps: 20 }, ...more });
    const real = await trainInOneProcess(file, folder);
    expect(real.status, real.stderr).toBe(0);
    const simulated = await run(['simulate', file, '--out', 'simulated', '--json'], folder);
    expect(simulated.status, simulated.stderr).toBe(0);
    const apart = differences(path.join(folder, 'runs', path.basename(file, '.yaml')), path.join(folder, 'simulated'));
    expect(apart).toEqual(Object.fromEntries(Object.keys(apart).map((parameter) => [parameter, 0])));
    const { curve, merges, islands } = JSON.parse(simulated.stdout) as WorldOutcome;
    const exchanged = islands.reduce((sum, { upBytes, downBytes }) => sum + upBytes + downBytes, 0);
    expect(Math.abs(exchanged / exchangedIn(real.stdout) - 1)).toBeLessThan(0.15);
    expect(merges).toBeGreaterThan(1);
    expect(curve!.at(-1)!.loss).toBeLessThan(curve![0]!.loss);
  });

  it('evaluates the model of the last merge behind a relay too', async () => {
    const train = tinyRun(folder, 'relayed', { islands: 2, stop: { steps: 20 } });
    const lastLoss = async (name: string, way: object): Promise<number> => {
      writeFileSync(
        path.join(folder, name),
        JSON.stringify({ train, islands: [{ name: 'island', count: 2, ...way }] }),
      );
      const { status, stdout, stderr } = await run(['simulate', name, '--json'], folder);
      expect(status, stderr).toBe(0);
      return (JSON.parse(stdout) as WorldOutcome).curve!.at(-1)!.loss;
    };
    expect(await lastLoss('behind.yaml', { relay: { uplinkMbitPerS: 100 } })).toBe(await lastLoss('direct.yaml', {}));
  });

  it('trains a hundred clients with two digits each, sampling ten per round', async () => {
    const world = path.join(PACKAGE_FOLDER, 'examples/worlds/clients.yaml');
    const { status, stdout, stderr } = await run(['simulate', world], folder);
    expect(status, stderr).toBe(0);
    expect(stdout).toMatch(/merge +40 {3}loss [\d.]+ {3}accuracy [89]\d\.\d\d %/);
    expect(stdout).toMatch(/^finished: 100 islands merged 32,000 examples in /m);
  });
});
