/**
 * Writes test/fixtures/releases/COMMIT/community.tar.gz with a released commit's own commands: a community server that
 * was stopped with one ended job, one running job and two queued jobs, and its tenant's login. From 0.5.0 on, it
 * also has approved machines, and a backup that was taken while the job ran. All keys are throwaway.
 *
 * Usage: node scripts/generate/write-release-community.ts COMMIT
 */
import { globSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { HostedJob } from '../../src/api/schemas/community.ts';
import { PROVIDER_OPTIONS, tinyRunFile } from '../../test/compat/cli-process.ts';
import { freePort } from '../../test/services/ports.ts';
import { SLOW_STEPS } from '../../test/slow-steps.ts';
import { Writer } from './release-writer.ts';

const RUN_FILES = {
  ended: tinyRunFile(20),
  // Long enough to outlast the shutdown, during which the island still trains.
  running: tinyRunFile(400),
  queued: tinyRunFile(20),
  // As in the README: the number of islands and the outer settings are left to the server.
  'queued-epochs': tinyRunFile(1)
    .replace(/^(?:islands|outer):.*\n/gm, '')
    .replace('steps: 1', 'epochs: 1'),
};

const writer = new Writer(process.argv[2]!);
const as = (who: string) => ({ HELIOTROPE_HOME: path.join(writer.folder, who) });

async function get(route: string) {
  const { url, token } = writer.readJson('tenant/login.json');
  const response = await fetch(url + route, { headers: { authorization: `Bearer ${token}` } });
  if (!response.ok) throw new Error(`GET ${route} failed: ${await response.text()}`);
  return JSON.parse(await response.text());
}

async function until(name: string, isReached: (job: HostedJob) => boolean): Promise<HostedJob> {
  for (const deadlineMs = Date.now() + 120_000; ; await sleep(250)) {
    const job = (await get('/v1/jobs')).jobs.find((each: HostedJob) => each.name === name);
    if (isReached(job)) return job;
    if (job.endedAtS !== null || Date.now() > deadlineMs) throw new Error(`The job is at ${JSON.stringify(job)}`);
  }
}

/** @returns the link for `provide --market` that approves one machine. A second invitation stays unused. */
async function inviteMachines(): Promise<string> {
  await writer.json(['community', 'providers', 'approved']);
  await writer.json(['community', 'groups', 'add', 'lab']);
  await writer.json(['community', 'machines', 'invite', 'barn', '--uses', '2']);
  return (await writer.json(['community', 'machines', 'invite', 'attic', '--group', 'lab'])).link;
}

/** @returns the receipts of a job's merged work, as the release restores them from the backup */
async function receiptsInBackup({ id }: HostedJob): Promise<object> {
  await writer.json(['community', 'restore', 'backup', '--runs', 'restored']);
  const receipts = await writer.json(['receipts', id, '--runs', 'restored']);
  writer.remove('restored');
  return receipts;
}

try {
  const { hasBackups } = writer.release;
  const server = writer.start(['community', 'serve', '--port', String(await freePort()), '--max-jobs', '1']);
  const url = await server.prints(/--market '?(http[^'\s]+)/);
  const market = hasBackups ? await inviteMachines() : url;
  const { link } = await writer.json(['community', 'invite', 'alice', '--credits', '100']);
  await writer.json(['login', link], as('tenant'));
  for (const [name, file] of Object.entries(RUN_FILES)) {
    await writer.json(['runs', 'submit', writer.write(`${name}.yaml`, file), '--budget', '10', '--yes'], as('tenant'));
    await until(name, ({ state }) => state === 'queued');
  }
  const quote = await writer.json(['runs', 'quote', 'queued-epochs.yaml', '--yes'], as('tenant'));
  const provider = writer.start(['provide', '--market', market, ...PROVIDER_OPTIONS], {
    ...as('provider'),
    ...SLOW_STEPS,
  });
  const ended = await until('ended', ({ state }) => state === 'succeeded');
  const machines = hasBackups ? await writer.json(['community', 'machines', 'list']) : undefined;
  const running = await until('running', ({ step }) => step >= 20);
  const [{ jobs }, account, events] = await Promise.all(
    ['/v1/jobs', '/v1/tenant', `/v1/jobs/${ended.id}/events`].map(get),
  );
  if (hasBackups) await writer.json(['community', 'backup', 'backup']);
  await server.stop('SIGINT');
  await provider.stop('SIGINT');
  if (globSync('runs/job-*/summary.json', { cwd: writer.folder }).length !== 1)
    throw new Error('The running job ended before the server stopped. Try again.');
  writer.remove('provider');
  const stoppedAtMs = Date.now();
  const backup = hasBackups ? { machines, receipts: await receiptsInBackup(running) } : {};
  await writer.pack('community.tar.gz', { stoppedAtMs, jobs, account, events, quote, ...backup });
} finally {
  await writer.close();
}
