import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import { leaksIn, secretTexts } from '../run-folder/secrets.ts';
import { ROOT, run, scratch } from './command.ts';

it('`train` keeps the keys of its islands, and their invitation, out of the run folder', async () => {
  const cwd = scratch();
  const job = {
    model: { architecture: 'mlp', hidden: [4] },
    data: { table: path.join(ROOT, 'data/iris/iris.csv'), target: 'species' },
    ...{ islands: 1, outer: { innerSteps: 5 }, stop: { steps: 5 } },
  };
  writeFileSync(path.join(cwd, 'iris.yaml'), JSON.stringify(job));
  const { status, stderr } = await run(['train', 'iris.yaml'], cwd);
  expect(status, stderr).toBe(0);
  const folder = path.join(cwd, 'runs/iris');
  const secrets = secretTexts(folder);
  expect(Object.keys(secrets)).toEqual([path.join('islands/island-1/island.key'), 'run.admin', 'run.key']);
  // Every invitation to this run starts with this text (12 bytes are 16 characters in base64).
  const invitation = Buffer.from('{"run":"iris').toString('base64url');
  expect(leaksIn(folder, { ...secrets, invitation })).toEqual([]);
});
