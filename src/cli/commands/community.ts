import { Option } from 'commander';
import type { ServeOptions } from '../../api/host-options.ts';
import type { HostedJob, JobList } from '../../api/schemas/community.ts';
import { jobProgressOf, progressText } from '../../api/schemas/progress.ts';
import { SERVE_DEFAULTS } from '../../api/serve.ts';
import { PROVIDER_MODES, type ProviderMode } from '../../market/core/model/machines.ts';
import { HelioError } from '../../util/errors.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { collect, exitOnStdinCloseOption, whole, withAddress } from '../common/arguments.ts';
import { type CommandContext, type Registrar, stopSignalFor } from '../common/context.ts';
import { ask, printResult } from '../community/ask.ts';
import { registerBackup } from '../community/backup.ts';
import { registerMachines } from '../community/machines.ts';
import { addOperatorCommands } from '../community/operator.ts';
import { addPeopleCommands } from '../community/people.ts';
import { serveMany } from './serve.ts';

interface CommunityServeOptions extends Omit<ServeOptions, 'lan' | 'heartbeatTimeout' | 'storeTimeout'> {
  readonly free?: boolean;
  readonly providers?: ProviderMode;
  readonly operator?: string;
  readonly maxJobs: number;
  readonly gridSources?: string;
  readonly peerAddress?: readonly string[];
}

export function registerCommunity({ command, finish, context }: Registrar): void {
  const community = command(
    'community',
    'run one server on which tenants submit jobs and providers train them',
    '  heliotrope community serve --host 0.0.0.0\n  heliotrope community machines invite lab-pc\n  heliotrope community invite alice --credits 100\n  heliotrope community set alice --add-credits 50\n  heliotrope community jobs',
  );
  withAddress(community.command('serve').description('start the market and the host on one port'), 7_420)
    .addOption(
      new Option(
        '--providers <mode>',
        "which machines get jobs and tenants' data: those that you invite or approve, or any; default: the stored choice, else approved",
      ).choices(PROVIDER_MODES),
    )
    .option('--free', 'charge nothing; jobs start in the order of fair shares')
    .option('--operator <text>', 'shown to visitors: who runs the server, and what a credit is worth')
    .option('--max-jobs <n>', 'jobs that this host runs at the same time; the others are queued', whole(1, 1_000), 8)
    .option('--require-step-checks', 'refuse machines that cannot commit to their steps; always on')
    .option('--grid-sources <file>', 'services that supply grid emission rates to providers that have none')
    .option('--data-root <folder>', 'folder of models and data that every tenant may read; may be repeated', collect)
    .option('--store <url>', 'postgres://USER@HOST:PORT/DATABASE, shared by all hosts; default: SQLite')
    .option('--blobs <url>', 's3://BUCKET/PREFIX for uploads and checkpoints; required with --store')
    .option(
      '--peer-address <host:port>',
      'address at which other hosts reach this one; default: its network addresses',
      collect,
    )
    .addOption(new Option('--log <format>', 'write structured logs to stderr').choices(['json']))
    .addOption(exitOnStdinCloseOption())
    .action(async (options: CommunityServeOptions) => finish(await serve(options, context())));
  addPeopleCommands(community, { finish, context });
  addOperatorCommands(community, { finish, context });
  registerMachines(community, { finish, context });
  registerBackup(community, { finish, context });
  community
    .command('jobs')
    .description('list the jobs of all tenants, newest first')
    .action(async () => finish(await listJobs(context())));
  community
    .command('cancel <job>')
    .description("stop a tenant's job; its model so far is kept")
    .action(async (id: string) => {
      const job = await ask<HostedJob>(context(), 'POST', `/v1/jobs/${encodeURIComponent(id)}/cancel`, {});
      finish(printResult(context(), job, [describeJob(job)]));
    });
}

async function serve(options: CommunityServeOptions, context: CommandContext): Promise<number> {
  const { free = false, operator = null, maxJobs, peerAddress = [], store, blobs } = options;
  if ((store === undefined) !== (blobs === undefined) || (store !== undefined && !/^postgres(ql)?:\/\//.test(store)))
    throw new HelioError(
      'HELIO-1006',
      'A community server takes --store postgres://… and --blobs s3://… only together.',
      'Give both to run several hosts, or neither to keep everything in the runs folder.',
    );
  const gridSources =
    options.gridSources === undefined
      ? undefined
      : (await import('../../host/community/grid-sources.ts')).readGridSources(
          options.gridSources,
          [context.runs, ...(options.dataRoot ?? [])],
          context.environment,
        );
  const { providers } = options;
  const { heartbeatTimeout, storeTimeout } = SERVE_DEFAULTS;
  return serveMany(
    { ...options, lan: false, heartbeatTimeout, storeTimeout, withMarket: true, peerAddress },
    context,
    stopSignalFor(options),
    {
      isFree: free,
      operator,
      providers,
      maxJobs,
      gridSources,
    },
  );
}

async function listJobs(context: CommandContext): Promise<number> {
  const jobs: HostedJob[] = [];
  for (let hasMore = true; hasMore;) {
    const page = await ask<JobList>(
      context,
      'GET',
      `/v1/jobs?limit=1000${jobs.length === 0 ? '' : `&after=${jobs.at(-1)!.id}`}`,
    );
    jobs.push(...page.jobs);
    hasMore = page.hasMore;
  }
  return printResult(context, jobs, jobs.length === 0 ? ['No jobs.'] : jobs.map(describeJob));
}

const describeJob = (job: HostedJob): string =>
  `${job.id}  ${(job.tenantName ?? job.tenant).padEnd(12)} ${job.state.padEnd(10)} ${progressText(jobProgressOf(job))}  ${sanitized(job.name)}`;
