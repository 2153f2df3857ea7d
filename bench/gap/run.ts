import { evaluateModel } from '../../src/ml/artifacts/model/evaluate-model.ts';
import { type Machine, type Outcome, trainSimulated } from '../scaling/simulated-run.ts';

/** One training run. This plain data is both a worker's input and the cache key of its result. */
export interface Run {
  readonly runFile: { readonly sequenceLength: number; readonly [key: string]: unknown };
  readonly machines: readonly Machine[];
  readonly testFiles: readonly string[];
}

export type RunResult = Outcome & { readonly testLoss: number };

const TEST_TOKENS = 65_536;

/** Trains a run, saves its model in `folder`, and scores it as `heliotrope eval` does. */
export async function trainAndTest(run: Run & { readonly folder: string }): Promise<RunResult> {
  const { runFile, machines, testFiles, folder } = run;
  const outcome = await trainSimulated(runFile, machines, folder);
  const options = { data: testFiles, context: runFile.sequenceLength, tokens: TEST_TOKENS };
  const ignore = (): void => {};
  return { ...outcome, testLoss: (await evaluateModel(folder, folder, options, ignore, ignore)).loss };
}
