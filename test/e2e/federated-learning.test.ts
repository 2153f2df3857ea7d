import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { IS_SOAK } from '../soak.ts';
import { linkIn, run, runWarm, scratch, startWarm, trainInOneProcess } from './command.ts';

describe('federated learning with heterogeneous sites', () => {
  const records = (label: (x: number, y: number) => boolean): string => {
    const rows = Array.from({ length: 200 }, (_, i) => {
      const [x, y] = [((i * 37) % 100) / 50 - 1, ((i * 61) % 100) / 50 - 1];
      return `${x},${y},${label(x, y) ? 'this' : 'that'}`;
    });
    return ['x,y,name', ...rows, ''].join('\n');
  };

  it('trains shared layers together and a personalized last layer for each site', async () => {
    const folder = scratch();
    const file = {
      model: { architecture: 'mlp', hidden: [16], personal: 'head' },
      data: { table: './example.csv', target: 'name', private: true },
      ...{ islands: 2, outer: { strategy: 'fedavg', innerSteps: 20 }, stop: { steps: 300 } },
      ...{ batch: 32, inner: { optimizer: 'adamw', rate: 0.02 }, evaluation: { everyMerges: 15 } },
    };
    writeFileSync(path.join(folder, 'opposite.yaml'), JSON.stringify(file));
    writeFileSync(
      path.join(folder, 'example.csv'),
      records((x, y) => x * y > 0),
    );
    const serving = startWarm(['serve', 'opposite.yaml', '--port', '0', '--json'], folder);
    await serving.said(/heliotrope join '/);
    const [, link] = /heliotrope join '(http[^']+)'/.exec(serving.stderr())!;
    const sites = ['east', 'west'].map((name) => {
      const own = path.join(folder, name);
      mkdirSync(own);
      // Both sites have the same features but opposite labels.
      writeFileSync(
        path.join(own, 'records.csv'),
        records((x, y) => x * y > 0 === (name === 'west')),
      );
      return startWarm(['join', link!, '--name', name, '--threads', '1', '--data', 'records.csv'], own);
    });
    const { status, stdout, stderr } = await serving.done;
    expect(status, stderr).toBe(0);
    const { accuracy, parameters, trainedParameters } = JSON.parse(stdout) as Summary;
    expect(accuracy!.after).toBeGreaterThan(0.9);
    // Only the hidden layer (2 inputs, 16 units, biases) is shared. The output layer for 2 classes stays local.
    expect([parameters, trainedParameters]).toEqual([3 * 16 + 2 * 17, 3 * 16]);

    const said = await Promise.all(sites.map(({ done }) => done));
    // Each site compares its personalized model. The host's last layer would fail at one of them at least.
    for (const site of said) expect(site.stderr).toMatch(/shared +local\n.* AUC +(?:0\.9|1\.0)/);
    const [east, west] = said.map((site) => /personalized model.*?: (\S+)/.exec(site.stderr)![1]!);
    const measured = await runWarm(['eval', west!, '--json'], folder);
    const exported = await run(['export', east!, '--format', 'onnx'], folder);
    const hosts = await runWarm(['eval', 'opposite'], folder);
    expect((JSON.parse(measured.stdout) as { accuracy: number }).accuracy).toBeGreaterThan(0.9);
    expect(exported.status, exported.stderr).toBe(0);
    // The host's model is incomplete, and both the CLI and the model card say so.
    expect([hosts.status, hosts.stderr]).toEqual([2, expect.stringMatching(/last layer of opposite is untrained/)]);
    expect(readFileSync(path.join(folder, 'runs/opposite/README.md'), 'utf8')).toMatch(/last layer is untrained/);
  });

  it('stops before training if the default length would leave rows of a site unread', async () => {
    const folder = scratch();
    const data = { table: './example.csv', target: 'name', private: true };
    writeFileSync(path.join(folder, 'short.yaml'), JSON.stringify({ data, islands: 1, batchSize: 1 }));
    const rows = Array.from({ length: 1_000 }, (_, i) => `${i},${i % 7},${i % 2 ? 'this' : 'that'}\n`);
    writeFileSync(
      path.join(folder, 'example.csv'),
      records((x) => x > 0),
    );
    writeFileSync(path.join(folder, 'large.csv'), `x,y,name\n${rows.join('')}`);
    const serving = startWarm(['serve', 'short.yaml', '--port', '0'], folder);
    await serving.said(/heliotrope join '/);
    const site = startWarm(
      ['join', linkIn(serving.stderr()), '--name', 'east', '--data', 'large.csv', '--no-evaluate'],
      folder,
    );
    const [{ status, stderr }] = await Promise.all([serving.done, site.done]);
    expect([status, stderr]).toEqual([2, expect.stringMatching(/east has 1,000 .* only 400 of them.*steps: 1000/s)]);
  });

  it.runIf(IS_SOAK)(
    '[soak] trains with control variates that are never transmitted, under secure aggregation',
    async () => {
      const folder = scratch();
      writeFileSync(
        path.join(folder, 'records.csv'),
        records((x, y) => x + y > 0),
      );
      const file = path.join(folder, 'corrected.yaml');
      const job = {
        model: { architecture: 'mlp', hidden: [8] },
        data: { table: './records.csv', target: 'name' },
        ...{ islands: 3, outer: { strategy: 'scaffold', secureAggregation: {} }, stop: { steps: 100 } },
        ...{ batch: 32, inner: { rate: 0.5 } },
      };
      writeFileSync(file, JSON.stringify(job));
      const { status, stdout, stderr } = await trainInOneProcess(file, folder);
      expect(status, stderr).toBe(0);
      const { validationLoss, steps } = JSON.parse(stdout) as Summary;
      expect(steps).toBe(100);
      expect(validationLoss.after!).toBeLessThan(validationLoss.before! / 3);
    },
  );
});
