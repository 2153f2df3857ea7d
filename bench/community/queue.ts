/** The server's memory and API latency while jobs are queued and no home is on. */
import path from 'node:path';
import type { Figure } from '../common/figures.ts';
import { residentBytes } from '../memory/process-peaks.ts';
import { writeJob } from './jobs.ts';
import { Machine, type World } from './machine.ts';
import type { Network } from './network.ts';
import type { Latencies } from './queue-client.ts';
import { SERVER_URL, Server } from './server.ts';

const CLIENT = path.join(import.meta.dirname, 'queue-client.ts');
const FILL_TIMEOUT_MS = 30 * 60_000;

/** @param lengths the queue lengths to measure at, in ascending order */
export async function measureQueue(
  lengths: readonly number[],
  network: Network,
  world: World,
): Promise<readonly Figure[]> {
  const server = await Server.start(network, world);
  const link = { bitsPerS: 1e9, roundTripMs: 0, loss: 0 };
  const tenant = new Machine('tenant', (await network.addHome('tenant', link)).namespace, world);
  const maxJobs = lengths.at(-1)!;
  await tenant.heliotrope('login', await server.invite('tenant', maxJobs, '--max-jobs', `${maxJobs}`));
  const token = (await tenant.heliotrope('login', '--show-token')).trim();
  const file = writeJob({ name: 'queued', islands: 1, totalSteps: 1_000 }, tenant.folder);
  const figures: Figure[] = [];
  for (const length of lengths) {
    const fill = [process.execPath, CLIENT, SERVER_URL, token, file, `${length}`];
    const { submitMs, listMs, statusMs } = JSON.parse(await tenant.execute(fill, FILL_TIMEOUT_MS)) as Latencies;
    const add = (name: string, value: number, unit: string, note: string): number =>
      figures.push({ id: `community.queue.${length}.${name}`, value, unit, target: null, met: null, note });
    add('memory', residentBytes(server.machine.servicePid!) / 1e6, 'MB', 'resident, with all threads');
    add('submit', submitMs, 'ms', 'median, through nginx');
    add('list', listMs, 'ms', 'median, for a page of 100 jobs');
    add('status', statusMs, 'ms', 'median, for one job');
  }
  server.machine.cutPower();
  return figures;
}
