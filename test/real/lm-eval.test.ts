import { execFileSync, spawnSync } from 'node:child_process';
import { rmSync } from 'node:fs';
import path from 'node:path';
import { afterAll, expect, it } from 'vitest';
import {
  CASES,
  expectAgreement,
  FIXTURES,
  modelFolder,
  type Reference,
  scoreCase,
} from '../coordinator/run/tasks/lm-eval-cases.ts';
import { scratch } from '../e2e/command.ts';
import { PYTHON } from '../pytorch/python.ts';

const HAS_LM_EVAL = 'import importlib.util as u, sys; sys.exit(not u.find_spec("lm_eval"))';
const isInstalled = PYTHON !== undefined && spawnSync(PYTHON, ['-c', HAS_LM_EVAL]).status === 0;
const parent = scratch();
afterAll(() => rmSync(parent, { recursive: true }));

it.skipIf(!isInstalled)('scores every item as the installed lm-eval does', { timeout: 900_000 }, async () => {
  // Other few-shot examples than in the recorded results, for the tasks that can have more.
  const cases = CASES.map((each) => (['prefixed', 'unprompted'].includes(each.task) ? each : { ...each, fewshot: 3 }));
  const printed = execFileSync(PYTHON!, ['reference.py', JSON.stringify(cases)], {
    cwd: FIXTURES,
    env: { ...process.env, HF_HUB_OFFLINE: '1', HF_DATASETS_OFFLINE: '1', HF_HOME: path.join(parent, 'hub') },
    encoding: 'utf8',
    stdio: 'pipe',
    maxBuffer: 2 ** 26,
    timeout: 800_000,
  });
  const references = JSON.parse(printed) as readonly Reference[];
  expect(references).toHaveLength(cases.length);
  for (const [i, each] of cases.entries())
    expectAgreement(await scoreCase(each, modelFolder(each, parent)), references[i]!);
});
