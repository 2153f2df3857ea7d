/** A tenant's commands and `connect()`, in this process, against a community server with one real island. */

import { existsSync, mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, beforeAll, expect, it, vi } from 'vitest';
import type { Invited } from '../../../src/api/schemas/community.ts';
import { runCommand } from '../../../src/cli/run-command.ts';
import { uploadLine } from '../../../src/cli/tenant/job-text.ts';
import { connect } from '../../../src/index.ts';
import {
  Caller,
  type CommunityServer,
  runFile,
  startCommunity,
  startProvider,
  TEXT,
} from '../../host/community/server.ts';

let server: CommunityServer;
let laptop: string;
let file: string;

async function heliotrope(...args: string[]) {
  const output = { stdout: '', stderr: '' };
  const spies = (['stdout', 'stderr'] as const).map((stream) =>
    vi.spyOn(process[stream], 'write').mockImplementation((text) => {
      output[stream] += text;
      return true;
    }),
  );
  const status = await runCommand(['node', 'heliotrope', ...args]);
  for (const spy of spies) spy.mockRestore();
  return { status, ...output };
}
const json = async (...args: string[]) => JSON.parse((await heliotrope(...args, '--json')).stdout);
const invitation = async (name: string): Promise<string> =>
  (await server.operator.ask<Invited>('POST', '/v1/tenants', { name, credits: '10' })).link;

beforeAll(async () => {
  server = await startCommunity();
  laptop = path.join(server.folder, 'laptop');
  file = path.join(laptop, 'novel.yaml');
  mkdirSync(laptop);
  writeFileSync(path.join(laptop, 'text.txt'), TEXT);
  writeFileSync(file, runFile(20));
  vi.stubEnv('HELIOTROPE_HOME', path.join(laptop, 'home'));
});
afterAll(async () => {
  await server.close();
  vi.unstubAllEnvs();
});

it('takes a job from the login to its deletion', async () => {
  expect((await heliotrope('runs', 'quote', file)).stderr).toContain('You are not logged in');
  const link = await invitation('alice');
  expect((await heliotrope('login', link)).stdout).toContain('as alice');
  if (process.platform !== 'win32') expect(statSync(path.join(laptop, 'home/login.json')).mode & 0o77).toBe(0);
  expect((await heliotrope('login', link)).status).toBe(4);

  expect((await heliotrope('login', 'https://other.example/#open=x')).stderr).toContain('would replace its token');
  for (const [option, value, message] of [
    ['--budget', '11', 'you have 10'],
    ['--deadline', '91d', 'at most 90d'],
    ['--name', 'x'.repeat(101), '1 to 100 characters'],
  ])
    expect((await heliotrope('runs', 'submit', file, '--yes', option!, value!)).stderr).toContain(message);

  const unconfirmed = await heliotrope('runs', 'submit', file);
  expect(unconfirmed.stderr).toMatch(/text\.txt[\s\S]*operator[^\n]*providers[\s\S]*add --yes/);
  expect(await json('runs', 'files')).toEqual([]);
  expect((await heliotrope('runs', 'submit', file, '--yes')).stderr).toContain('Set the maximum cost with --budget');

  // The job is submitted while no provider is there, and outlasts a restart.
  const { run } = await json('runs', 'submit', file, '--yes', '--budget', '2', '--deadline', '3d', '--share-name');
  expect((await heliotrope('runs', 'download', 'novel')).stderr).toContain('has no final model');
  const following = heliotrope('runs', 'logs', 'novel', '--follow');
  await server.restart();
  const provider = await startProvider(server.url, server.folder);
  expect(await following).toMatchObject({ status: 0, stdout: expect.stringContaining(`novel (${run}): succeeded`) });
  expect((await following).stdout).not.toMatch(/\b(bid|lease|codec)\b/);
  expect((await heliotrope('runs', 'logs', 'novel', '--details')).stdout).toContain('lease');
  expect(await json('runs', 'status', 'novel')).toMatchObject({ sharesName: true });
  expect((await heliotrope('runs', 'quote', file, '--yes')).stdout).toMatch(
    /cost +[\d.]+ credits[\s\S]*finish +\d{4}-/,
  );

  await heliotrope('runs', 'extend', run, '--steps', '10');
  const lines = (await heliotrope('runs', 'logs', run, '--follow', '--json')).stdout.trim().split('\n');
  expect(JSON.parse(lines.at(-1)!)).toMatchObject({ state: 'succeeded', step: 30 });
  await provider.stop();

  const out = path.join(laptop, 'model');
  const earlierIn = (folder: string): string => path.join(folder, 'earlier-model');
  const stored = earlierIn(path.join(server.runs, run));
  mkdirSync(stored);
  writeFileSync(path.join(stored, 'model.safetensors'), 'earlier weights');
  writeFileSync(path.join(stored, 'run.yaml'), `data: { paths: ${server.runs} }`);
  expect(await heliotrope('runs', 'download', 'novel', '--out', out)).toMatchObject({
    stdout: `${out}\n`,
    stderr: expect.stringContaining(`An earlier model is in ${earlierIn(out)}`),
  });
  const weightsIn = (folder: string): Buffer => readFileSync(path.join(folder, 'model.safetensors'));
  expect(weightsIn(out).equals(weightsIn(path.join(server.runs, run)))).toBe(true);
  expect([readdirSync(earlierIn(out)), `${weightsIn(earlierIn(out))}`]).toEqual([
    ['model.safetensors'],
    'earlier weights',
  ]);

  const second = await json('runs', 'submit', file, '--yes', '--budget', '1');
  expect((await heliotrope('runs', 'remove', 'novel')).stderr).toContain('2 of your jobs are named novel');
  await heliotrope('runs', 'cancel', second.run);
  expect((await heliotrope('runs', 'logs', second.run, '--follow')).status).toBe(1);
  expect((await heliotrope('runs', 'status')).stdout).toMatch(/cancelled[^\n]*\n[^\n]*succeeded/);
  for (const id of [run, second.run]) expect((await heliotrope('runs', 'remove', id)).status).toBe(0);
  expect(existsSync(path.join(server.runs, run))).toBe(false);
  const [upload, ...others] = await json('runs', 'files');
  expect([others, await json('runs', 'files', '--remove', upload.name)]).toEqual([[], []]);

  const token = (await heliotrope('login', '--show-token')).stdout.trim();
  expect((await (await connect()).account()).name).toBe('alice');
  await heliotrope('logout');
  await expect(connect({ url: server.url, token })).rejects.toMatchObject({ code: 'HELIO-4003' });
  expect(readdirSync(path.join(laptop, 'home'))).not.toContain('login.json');
  expect(server.faults).toEqual([]);
});

it('submits the keys of a run file from TypeScript, after the notice', async () => {
  const seen: string[] = [];
  const client = await connect({ invitation: await invitation('bob'), onNotice: (notice) => seen.push(notice) });
  const run = JSON.parse(runFile(20, { data: path.join(laptop, 'text.txt') }));
  const job = await client.submit(run, { name: 'novel', budget: '1', onProgress: () => seen.push('upload') });
  expect(seen).toEqual([expect.stringMatching(/operator.*providers/), 'upload']);
  expect(await client.jobs()).toMatchObject([{ id: job.id, budgetMicro: 1e6 }]);
  expect((await client.extend('novel', { budget: '2' })).budgetMicro).toBe(3e6);
  await expect(client.remove(job.id)).rejects.toThrow('has not ended');
});

it('says what is wrong with a damaged link, a name, and an extension without its data', async () => {
  const link = await invitation('carol');
  for (const damaged of [link.slice(0, -3), `${link}.`])
    await expect(connect({ invitation: damaged })).rejects.toThrow('The link is incomplete');
  const client = await connect({ invitation: link, onNotice: () => {} });
  await expect(client.submit(file, { name: 'a\nb', budget: '1' })).rejects.toMatchObject({
    code: 'HELIO-1006',
    what: 'The request is invalid: name: must not contain control characters.',
  });
  const [name, deadline] = ['می\u200cخواهم', new Date(Date.now() + 60 * 86_400_000)];
  const { id } = await client.submit(file, { name, budget: '1', deadline });
  const carol = new Caller(server.url, client.token);
  await carol.until(id, ({ state }) => state === 'queued');
  await client.cancel(name);
  await carol.until(id);
  const [upload] = await client.files();
  expect(upload).toMatchObject({ totalBytes: statSync(path.join(path.dirname(file), 'text.txt')).size });
  expect(uploadLine(upload!)).toMatch(new RegExp(`^text-\\w+ +[\\d.]+ [kM]?B {2}.+ \\(${id}\\)$`));
  await client.removeFile(upload!.name);
  await expect(client.extend(id)).rejects.toThrow(/its upload text-\w+\/text.txt was deleted/);
  await client.quote(file);
  expect(await client.extend(id)).toMatchObject({ state: 'queued', deadlineS: deadline.getTime() / 1000 });
});
