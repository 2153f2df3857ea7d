import { cpSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { expect } from 'vitest';
import { TaskScorer } from '../../../../src/coordinator/run/tasks/task-scorer.ts';
import { readTask, type TaskOptions } from '../../../../src/data/tasks/read-task.ts';
import type { MetricScore, TaskResult } from '../../../../src/ml/inference/score-task.ts';

export const FIXTURES = path.resolve(import.meta.dirname, '../../../fixtures/tasks');
export const fixture = <T>(name: string): T => JSON.parse(readFileSync(path.join(FIXTURES, name), 'utf8'));

export interface Case extends TaskOptions {
  readonly model: string;
  readonly tokenizer: string;
  readonly task: string;
}

/** The output of fixtures/tasks/reference.py for one case. */
export interface Reference {
  readonly metrics: readonly MetricScore[];
  readonly items: readonly { readonly scores: object; readonly logLikelihoods?: readonly number[] }[];
}

export const CASES = fixture<readonly Case[]>('cases.json');

/** Assembles the case's weights and tokenizer in a folder under `parent`. */
export function modelFolder({ model, tokenizer }: Case, parent: string): string {
  const folder = path.join(parent, model);
  for (const part of [model, tokenizer]) cpSync(path.join(FIXTURES, part), folder, { recursive: true });
  return folder;
}

export async function scoreCase(each: Case, folder: string): Promise<TaskResult> {
  const scorer = new TaskScorer(folder);
  try {
    return await scorer.score(scorer.encode(readTask(path.join(FIXTURES, `${each.task}.yaml`), each)));
  } finally {
    scorer.close();
  }
}

/** Scores, texts and extracted answers must be equal, and log-likelihoods within 0.0005 nats. */
export function expectAgreement(result: TaskResult, { metrics, items }: Reference): void {
  expect(result.items.map(({ where: _, ...item }) => ({ ...item, gold: undefined, targets: undefined }))).toEqual(
    items.map((item) => ({ ...item, logLikelihoods: item.logLikelihoods?.map((sum) => expect.closeTo(sum, 3)) })),
  );
  expect(result.metrics).toEqual(
    metrics.map(({ metric, value, stderr }) => ({
      metric,
      value: expect.closeTo(value, 9),
      stderr: expect.closeTo(stderr!, 9),
    })),
  );
}
