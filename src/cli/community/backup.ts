/** `community backup` and `community restore`. */
import path from 'node:path';
import type { Command } from 'commander';
import type { TakenSnapshot } from '../../api/schemas/operations.ts';
import { type Manifest, totalBytesOf } from '../../host/backup/backup-folder.ts';
import { backUpCluster, type ClusterStores, restoreCluster } from '../../host/backup/cluster.ts';
import { ALL_REVOKED, type RestoredAccess } from '../../host/backup/restored-access.ts';
import { backUpHost, restoreHost } from '../../host/backup/single-host.ts';
import { snapshotsFolder } from '../../host/community/snapshot.ts';
import { HelioError } from '../../util/errors.ts';
import { bytes, count } from '../../util/format.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { type CommandContext, type Registrar, stopSignal } from '../common/context.ts';
import { ask, printResult } from './ask.ts';

interface RestoreOptions extends Partial<ClusterStores> {
  readonly replace?: boolean;
}

export function registerBackup(community: Command, { finish, context }: Pick<Registrar, 'finish' | 'context'>): void {
  community
    .command('backup <folder>')
    .description('copy the server, running or not, into a new folder')
    .option('--store <url>', "the server's PostgreSQL database, if it has one")
    .option('--blobs <url>', "the server's bucket; required with --store")
    .action(async (folder: string, options: Partial<ClusterStores>) =>
      finish(await backUp(path.resolve(folder), options, context())),
    );
  community
    .command('restore <folder>')
    .description('verify a backup, and restore it while the server is stopped')
    .option('--replace', 'move the present contents of the runs folder aside')
    .option('--store <url>', 'an empty PostgreSQL database, for the backup of a server that had one')
    .option('--blobs <url>', 's3://BUCKET/PREFIX; required with --store')
    .action(async (folder: string, options: RestoreOptions) =>
      finish(await restore(path.resolve(folder), options, context())),
    );
}

function storesOf({ store, blobs }: Partial<ClusterStores>): ClusterStores | undefined {
  if (store === undefined && blobs === undefined) return undefined;
  if (/^postgres(ql)?:$/.test(URL.parse(store ?? '')?.protocol ?? '') && URL.parse(blobs ?? '')?.protocol === 's3:')
    return { store: store!, blobs: blobs! };
  throw new HelioError(
    'HELIO-1006',
    'This command takes --store postgres://… and --blobs s3://… only together.',
    'Give both, or neither for a server that keeps everything in its runs folder.',
  );
}

async function backUp(folder: string, options: Partial<ClusterStores>, context: CommandContext): Promise<number> {
  const [stores, signal] = [storesOf(options), stopSignal(['SIGINT', 'SIGTERM'])];
  const manifest = await (stores === undefined
    ? backUpHost(context.runs, folder, () => snapshotOf(context), signal)
    : backUpCluster(stores, folder, signal));
  return printResult(context, summaryOf(folder, manifest), [
    `Backed up ${describe(manifest)} to ${folder}.`,
    "Keep it secret: it has the tenants' data and the server's keys.",
  ]);
}

async function snapshotOf(context: CommandContext): Promise<string> {
  const { name } = await ask<TakenSnapshot>(context, 'POST', '/v1/operator/snapshots', {});
  return path.join(snapshotsFolder(context.runs), path.basename(name));
}

async function restore(folder: string, options: RestoreOptions, context: CommandContext): Promise<number> {
  const [stores, signal] = [storesOf(options), stopSignal(['SIGINT', 'SIGTERM'])];
  const { manifest, replaced, access } =
    stores === undefined
      ? await restoreHost(folder, path.resolve(context.runs), options.replace === true, signal)
      : { manifest: await restoreCluster(folder, stores, signal), replaced: null, access: ALL_REVOKED };
  // `revived` is a released field.
  return printResult(context, { ...summaryOf(folder, manifest), replaced, access, revived: [] }, [
    `Restored ${describe(manifest)}.`,
    ...(replaced === null ? [] : [`The earlier contents are in ${replaced}. Delete them when the server works.`]),
    stores === undefined
      ? 'Start the server at its earlier address.'
      : 'Start the hosts with empty runs folders, at their earlier paths and address.',
    'Every machine needs your approval again, on the Machines page or with `heliotrope community machines approve`.',
    'The islands of your own runs need new invitations (`heliotrope invite RUN`), and a new `--name`.',
    'Other later changes are undone: record any payout again.',
    ...describeAccess(access),
  ]);
}

const describeAccess = ({ isKept, suspended }: RestoredAccess): readonly string[] =>
  isKept
    ? [
        'Tokens, links, sessions and the password are as they were before this restore.',
        ...suspended.map((name) => `  Suspended, because they were removed or suspended since: ${sanitized(name)}`),
      ]
    : [
        'The backup cannot know whose access you removed since, so all tokens, links, sessions and the password are revoked.',
        'Once the server runs, set a password with `heliotrope community password`.',
        'Then remove those who have left, and invite the others again on the People page or with `heliotrope community invite NAME`.',
      ];

const summaryOf = (folder: string, { atS, files }: Manifest): object => ({
  folder,
  atS,
  files: files.length,
  bytes: totalBytesOf(files),
});

const describe = ({ atS, files }: Manifest): string =>
  `the server as of ${new Date(1000 * atS).toISOString().slice(0, 19).replace('T', ' ')} UTC (${count(files.length, 'file')}, ${bytes(totalBytesOf(files))})`;
