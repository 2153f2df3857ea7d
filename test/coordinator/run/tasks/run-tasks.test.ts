import { cpSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { loadJobTask } from '../../../../src/coordinator/config/job-tasks.ts';
import { parseRunFile, storedJobOf, writeRunFile } from '../../../../src/coordinator/config/run-file.ts';
import { submittedJob } from '../../../../src/coordinator/config/submitted-run.ts';
import type { Summary } from '../../../../src/coordinator/report/summary.ts';
import { reportLines } from '../../../../src/coordinator/report/summary-text.ts';
import { openRun } from '../../../../src/coordinator/run/lifecycle/open-run.ts';
import { sharedJob } from '../../../../src/coordinator/run/prepare/shared-job.ts';
import { scoreRun } from '../../../../src/coordinator/run/tasks/score-run.ts';
import { reportIn, runWarm, scratch, trainInOneProcess } from '../../../e2e/command.ts';
import { CASES, FIXTURES, fixture, modelFolder, type Reference } from './lm-eval-cases.ts';

const cwd = scratch();
afterAll(() => rmSync(cwd, { recursive: true }));
for (const name of ['colors.yaml', 'colors.jsonl']) cpSync(path.join(FIXTURES, name), path.join(cwd, name));
modelFolder(CASES[0]!, cwd);
// The text contradicts what the base has learned, so the scores change.
writeFileSync(path.join(cwd, 'text.txt'), 'Q: sky\nA: black\n\nQ: sun\nA: grey\n\n'.repeat(400));
const RUN = {
  model: { base: './llama' },
  data: 'text.txt',
  context: 32,
  islands: 1,
  inner: { rate: 0.05 },
  stop: { steps: 10 },
  evaluation: { tokens: 256 },
  sample: { tokens: 1 },
  tasks: ['colors.yaml'],
};
function written(name: string, content: object): string {
  writeFileSync(path.join(cwd, name), JSON.stringify(content));
  return path.join(cwd, name);
}

describe('a run with tasks', () => {
  const folder = path.join(cwd, 'runs/tuned');
  let summary: Summary;
  beforeAll(async () => {
    const { status, stderr } = await trainInOneProcess(written('tuned.yaml', RUN), cwd);
    expect(status, stderr).toBe(0);
    summary = JSON.parse(readFileSync(path.join(folder, 'summary.json'), 'utf8'));
  });

  it("has lm-eval's scores for the base before, and those of `eval --task` after", async () => {
    const { stdout, stderr } = await runWarm(['eval', 'tuned', '--task', 'colors.yaml', '--json'], cwd);
    expect(stdout, stderr).not.toBe('');
    const [before] = fixture<readonly Reference[]>('expected.json');
    const after = JSON.parse(stdout).tasks[0] as Reference;
    expect(after.metrics[0]!.value).not.toBe(before!.metrics[0]!.value);
    expect(summary.tasks).toEqual(
      before!.metrics.map(({ metric, value, stderr }, i) => ({
        ...{ task: 'colors', metric, items: 12, fewshot: 0, chat: false },
        before: { value, stderr: expect.closeTo(stderr!, 9) },
        after: { value: after.metrics[i]!.value, stderr: after.metrics[i]!.stderr },
      })),
    );
  });

  it('shows them in the terminal, the model card and the report', () => {
    const [before, after] = [summary.tasks![0]!.before!, summary.tasks![0]!.after!].map(
      ({ value, stderr }) => `${(100 * value).toFixed(1)} ± ${(100 * stderr!).toFixed(1)} %`,
    );
    expect(reportLines(summary, folder, false).join('\n')).toContain(`colors acc ${before} → ${after}`);
    expect(readFileSync(path.join(folder, 'README.md'), 'utf8')).toContain(`0-shot) | ${before} | ${after} |`);
    expect(reportIn(folder)['/v1/runs/tuned']).toMatchObject({ tasks: summary.tasks });
  });

  it('sends no tasks to islands', () => {
    expect(storedJobOf(folder).tasks).toEqual([{ file: '../../colors.yaml' }]);
    expect(sharedJob(storedJobOf(folder))).not.toHaveProperty('tasks');
  });

  it('keeps the other scores if a task file and the base are gone', async () => {
    const job = storedJobOf(folder);
    const broken = { ...job, model: { ...job.model, base: '../../gone' }, tasks: [{ file: 'x.yaml' }, ...job.tasks!] };
    const copy = path.join(cwd, 'runs/copy');
    cpSync(folder, copy, { recursive: true });
    writeFileSync(path.join(copy, 'run.yaml'), writeRunFile(broken));
    const said: string[] = [];
    expect(await scoreRun(copy, (line) => said.push(line))).toEqual(
      summary.tasks!.map((each) => ({ ...each, before: null })),
    );
    expect(said.filter((line) => line.startsWith('warning'))).toEqual([
      expect.stringMatching(/x\.yaml: the task file does not exist/),
      expect.stringMatching(/gone/),
    ]);
  });

  it('stops scoring when the host is stopped', async () => {
    const [said, stop] = [[] as string[], new AbortController()];
    const scores = scoreRun(folder, (line) => said.push(line), stop.signal);
    stop.abort();
    expect(await scores).toEqual([]);
    expect(said.slice(1)).toEqual([expect.stringMatching(/the model is saved.*Scoring was interrupted/)]);
  });
});

it('refuses an invalid task before the run has a folder', async () => {
  written('bad.jsonl', { question: 'Which?', choices: ['x', 'y'], answer: 7 });
  const origin = { kind: 'file', file: written('bad.yaml', { ...RUN, tasks: ['bad.jsonl'] }), runs: cwd } as const;
  await expect(openRun(origin)).rejects.toThrow(/bad\.jsonl:1: answer "7"/);
  expect(existsSync(path.join(cwd, 'bad'))).toBe(false);
});

it('refuses tasks for a model that is not a built-in language model', () => {
  for (const start of ['model: { architecture: external }', 'data: { table: a.csv, target: y }'])
    expect(() => parseRunFile(`${start}\ntasks: [a.jsonl]`, 'run.yaml')).toThrow(/run\.yaml:2.*built-in language/);
});

it("confines a submitted run's task, and the files that the task names, to the data roots", async () => {
  const root = path.join(cwd, 'root');
  mkdirSync(root);
  for (const name of ['text.txt', 'colors.yaml', 'colors.jsonl']) cpSync(path.join(cwd, name), path.join(root, name));
  written('root/includes.yaml', { include: '../colors.yaml' });
  written('root/reads.yaml', { include: 'colors.yaml', dataset_kwargs: { data_files: { test: '../colors.jsonl' } } });
  const submit = async (file: string) => {
    const text = JSON.stringify({ data: 'text.txt', tasks: [{ file, dataRoots: [cwd] }] });
    return loadJobTask((await submittedJob({ file: text, name: 'sent' }, [root])).tasks![0]!, root);
  };
  expect((await submit('colors.yaml')).items).toHaveLength(12);
  const many = JSON.stringify({ data: 'text.txt', tasks: Array(60).fill('colors.yaml') });
  const stored = writeRunFile(await submittedJob({ file: many, name: 'sent' }, [root]));
  expect(parseRunFile(stored, 'run.yaml').tasks).toHaveLength(60);
  for (const file of ['../colors.yaml', 'includes.yaml', 'reads.yaml'])
    await expect(submit(file)).rejects.toMatchObject({ code: 'HELIO-1007' });
});
