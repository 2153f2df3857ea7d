import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import { runWarm, scratch } from './command.ts';

it.each([
  ['trian --help', 'train'],
  ['help trian', 'train'],
  ['runs sumbit -h', 'submit'],
  ['market help serv', 'serve'],
])('refuses %s, and suggests %s', async (line, meant) => {
  const { status, stdout, stderr } = await runWarm(line.split(' '), scratch());
  expect([status, stdout]).toEqual([2, '']);
  expect(stderr).toMatch(new RegExp(`unknown command.*Did you mean ${meant}`, 's'));
});

it.each(['--help', 'help', 'help train', 'runs --help', '--runs x runs list --help'])('answers %s', async (line) => {
  expect(await runWarm(line.split(' '), scratch())).toMatchObject({
    status: 0,
    stdout: expect.stringMatching(/^Usage/),
  });
});

it('says which folder a name selects, if the user may have meant another', async () => {
  const folder = scratch();
  for (const model of ['mine', 'both/mine']) {
    mkdirSync(path.join(folder, model), { recursive: true });
    writeFileSync(path.join(folder, model, 'config.json'), '{}');
  }
  const stderrOf = async (line: string): Promise<string> => (await runWarm(line.split(' '), folder)).stderr;
  expect(await stderrOf('eval mine --runs wrong')).toMatch(
    /There is no run mine in \S+wrong\. Using the folder \S+mine/,
  );
  expect(await stderrOf('eval mine --runs both')).toMatch(/Using the run \S+both.mine/);
  for (const line of ['eval mine', 'eval ./mine --runs wrong', 'eval mine --runs .'])
    expect(await stderrOf(line)).not.toContain('Using the');
});
