import { rmSync } from 'node:fs';
import { expect, it, onTestFinished } from 'vitest';
import { measureCandidate } from '../../../../src/coordinator/run/faults/measured-loss.ts';
import { openRun, releaseRun } from '../../../../src/coordinator/run/lifecycle/open-run.ts';
import { initialParameters } from '../../../../src/coordinator/run/prepare/parameters.ts';
import { scratch } from '../../../e2e/command.ts';
import { lightRun } from '../../../e2e/light-run.ts';

it('measures a candidate on the host: weights of zero predict every token equally', async () => {
  const runs = scratch();
  onTestFinished(() => rmSync(runs, { recursive: true, force: true }));
  const run = await openRun({ kind: 'file', file: lightRun(runs, 'zero'), runs });
  onTestFinished(() => releaseRun(run));
  if (run.prepared === undefined) throw new Error('the run has no model');
  const zeros = [...initialParameters(run.prepared)].map(
    ([name, { length }]) => [name, new Float32Array(length)] as const,
  );
  const { loss } = await measureCandidate(run, { parameters: new Map(zeros) }, () => {});
  // The vocabulary has 300 tokens.
  expect(loss).toBeCloseTo(Math.log(300), 4);
}, 60_000);
