/** The `community` commands that match the operator's Overview, Queue, Storage and Sign-in pages. */
import { text } from 'node:stream/consumers';
import type { Command } from 'commander';
import type { Attention, QueueEntry } from '../../api/schemas/administration.ts';
import type { DiskReport } from '../../api/schemas/operations.ts';
import { HelioError } from '../../util/errors.ts';
import { bytes, count } from '../../util/format.ts';
import { sanitized } from '../../util/terminal-text.ts';
import type { Registrar } from '../common/context.ts';
import { ask, printResult } from './ask.ts';

export function addOperatorCommands(
  community: Command,
  { finish, context }: Pick<Registrar, 'finish' | 'context'>,
): void {
  community
    .command('status')
    .description("show what needs the operator's attention")
    .action(async () => {
      const attention = await ask<Attention>(context(), 'GET', '/v1/operator/attention');
      finish(printResult(context(), attention, describeAttention(attention)));
    });
  community
    .command('queue')
    .description('list the unfinished jobs with their machines, or why they wait')
    .action(async () => {
      const jobs = await ask<QueueEntry[]>(context(), 'GET', '/v1/operator/queue');
      finish(printResult(context(), jobs, jobs.length === 0 ? ['The queue is empty.'] : jobs.flatMap(describeEntry)));
    });
  community
    .command('disk')
    .description('show the free disk space, and who uses the rest')
    .action(async () => {
      const disk = await ask<DiskReport>(context(), 'GET', '/v1/operator/disk');
      finish(printResult(context(), disk, describeDisk(disk)));
    });
  community
    .command('password')
    .description("set the operator's password for the browser, from standard input")
    .option('--remove', 'remove the password, so that only links sign in')
    .action(async ({ remove = false }: { readonly remove?: boolean }) => {
      await (remove
        ? ask(context(), 'DELETE', '/v1/password', {})
        : ask(context(), 'POST', '/v1/password', { password: await readPassword() }));
      finish(
        printResult(context(), { isSet: !remove }, [
          remove ? 'The password is removed.' : 'The password is set. Sign in at /admin.',
        ]),
      );
    });
}

async function readPassword(): Promise<string> {
  if (!process.stdin.isTTY) return (await text(process.stdin)).replace(/\r?\n$/, '');
  throw new HelioError(
    'HELIO-1006',
    'The password is not read from a terminal, which would show it.',
    'Use `heliotrope community password < FILE`, or open the link from `heliotrope dashboard` and choose Sign-in.',
  );
}

function describeAttention({ items, totals }: Attention): readonly string[] {
  const { people, machines, machinesOnline, jobsRunning, jobsWaiting, freeBytes } = totals;
  return [
    ...items.flatMap(({ title, detail, command }) => [
      sanitized(title, 300),
      `    ${sanitized(detail, 1_000)}`,
      `    ${command}`,
    ]),
    ...(items.length === 0 ? ['Nothing needs your attention.'] : []),
    `${count(people, 'tenant')}; ${machinesOnline} of ${count(machines, 'machine')} online; ${count(jobsRunning, 'job')} running, ${jobsWaiting} waiting; ${bytes(freeBytes)} free`,
  ];
}

function describeDisk(disk: DiskReport): readonly string[] {
  const usage = (of: Pick<DiskReport, 'uploadBytes' | 'resultBytes'>): string =>
    `uploads ${bytes(of.uploadBytes)}, results ${bytes(of.resultBytes)}`;
  return [
    `${bytes(disk.freeBytes)} of ${bytes(disk.totalBytes)} free; ${usage(disk)}, Hub downloads ${bytes(disk.cacheBytes)}`,
    ...disk.tenants
      .filter((each) => each.uploadBytes + each.resultBytes > 0)
      .map((each) => `${each.displayName}: ${usage(each)}`),
  ];
}

function describeEntry({ id, name, tenantName, state, status, machineNames, isStuck }: QueueEntry): readonly string[] {
  const place = machineNames.length === 0 ? '' : ` on ${machineNames.join(', ')}`;
  return [
    sanitized(`${name} (${tenantName}): ${isStuck ? 'stuck' : state}${place}`, 500),
    `    ${sanitized(status.next?.what ?? status.reason, 1_000)}`,
    `    ${id}`,
  ];
}
