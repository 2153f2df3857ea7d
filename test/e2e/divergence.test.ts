import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { parse } from 'yaml';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { ROOT, reportIn, resumeInOneProcess, runWarm, scratch, trainInOneProcess } from './command.ts';
import { lightRun } from './light-run.ts';

const folder = scratch();
afterAll(() => rmSync(folder, { recursive: true, force: true }));

it('a run that diverges before its first checkpoint fails, keeps its best model, and resumes from it', async () => {
  // The first merges lower the loss. Undamped momentum then overshoots, also after each rollback.
  const outer = { strategy: 'fedavgm', innerSteps: 15, rate: 2.2, momentum: 0.99 };
  const evaluation = { tokens: 512, everyMerges: 1 };
  const file = lightRun(folder, 'unstable', {
    outer,
    evaluation,
    islands: 2,
    stop: { steps: 240 },
    checkpoints: { everyMerges: 100 },
  });
  const { status, stdout, stderr } = await trainInOneProcess(file, folder);
  expect(status, stderr).toBe(1);
  const made = path.join(folder, 'runs', 'unstable');
  const { diverged, validationLoss, lowestLoss, ...summary } = JSON.parse(stdout) as Summary;
  expect([summary.status, diverged?.keptStep]).toEqual(['failed', lowestLoss!.step]);
  expect(summary.rollbacks?.[0]?.reason).toContain('no data are skipped, because each island reads a fixed shard');
  expect(validationLoss.after).toBeLessThan(validationLoss.before!);
  const { loss } = JSON.parse((await runWarm(['eval', 'unstable', '--json'], folder)).stdout) as { loss: number };
  expect(loss).toBeCloseTo(lowestLoss!.loss, 3);
  expect(validationLoss.after).toBe(lowestLoss!.loss);
  for (const text of [readFileSync(path.join(made, 'README.md'), 'utf8'), JSON.stringify(reportIn(made))])
    expect(text).toMatch(/raining diverged: the validation loss rose.*the best saved, from step.*momentum: 0\.3/s);
  expect(JSON.stringify(reportIn(made))).toMatch(
    new RegExp(`"id":"final","atS":[\\d.]+,"runStep":${diverged!.keptStep},`),
  );

  const stored = path.join(made, 'run.yaml');
  const job = parse(readFileSync(stored, 'utf8'));
  const { step } = diverged!;
  writeFileSync(stored, JSON.stringify({ ...job, stop: { steps: step } }));
  const refused = await runWarm(['serve', '--resume', 'unstable', '--port', '0'], folder);
  expect(refused.status).not.toBe(0);
  expect(refused.stderr).toMatch(
    RegExp(`diverged at step ${step} of ${step}, and has nothing left to train.*Raise stop\\.steps`, 's'),
  );
  expect(JSON.parse(readFileSync(path.join(made, 'summary.json'), 'utf8')).status).toBe('failed');

  // One more round that hardly moves the weights, so the result shows where it started.
  writeFileSync(stored, JSON.stringify({ ...job, stop: { steps: step + 15 }, outer: { ...job.outer, rate: 1e-4 } }));
  const resumed = await resumeInOneProcess('unstable', folder);
  expect(resumed.status, resumed.stderr).toBe(0);
  const second = JSON.parse(resumed.stdout) as Summary;
  expect([second.status, second.diverged, second.merges]).toEqual(['finished', undefined, summary.merges + 1]);
  expect(second.validationLoss.after).toBeCloseTo(lowestLoss!.loss, 2);
});

it('a run that privacy noise has ruined is not resumed without a budget, whatever its length', async () => {
  const job = {
    model: { architecture: 'mlp', hidden: [8] },
    data: { table: path.join(ROOT, 'data/iris/iris.csv'), target: 'species' },
    islands: 3,
    stop: { steps: 5 },
    outer: { strategy: 'fedavg', innerSteps: 5, secureAggregation: {}, differentialPrivacy: { epsilon: 1, clip: 1e4 } },
  };
  writeFileSync(path.join(folder, 'noisy.yaml'), JSON.stringify(job));
  const failed = await trainInOneProcess(path.join(folder, 'noisy.yaml'), folder);
  expect([failed.status, JSON.parse(failed.stdout).diverged?.keptStep], failed.stderr).toEqual([1, 0]);

  const stored = path.join(folder, 'runs/noisy/run.yaml');
  writeFileSync(stored, JSON.stringify({ ...parse(readFileSync(stored, 'utf8')), stop: { steps: 10 } }));
  const refused = await runWarm(['serve', '--resume', 'noisy', '--port', '0'], folder);
  expect(refused.status).toBe(2);
  expect(refused.stderr).toMatch(/privacy budget is spent\. Start a new run with.*less\s+privacy\s+noise/s);
});
