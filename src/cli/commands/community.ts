import { type Command, InvalidArgumentError, Option } from 'commander';
import type { ServeOptions } from '../../api/host-options.ts';
import { SERVE_DEFAULTS } from '../../api/serve.ts';
import type { HostedJob, Invited, JobList, TenantAccount, TenantChange } from '../../api-schemas/community.ts';
import { formatCredits } from '../../market/core/ledger/money.ts';
import { PROVIDER_MODES, type ProviderMode } from '../../market/core/model/machines.ts';
import { HelioError } from '../../util/errors.ts';
import { bytes, integer } from '../../util/format.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { collect, credits, exitOnStdinCloseOption, whole, withAddress } from '../common/arguments.ts';
import { confirmation } from '../common/confirm.ts';
import { type CommandContext, onParentGone, type Registrar, stopSignal, tell } from '../common/context.ts';
import { ask, show } from '../community/ask.ts';
import { registerBackup } from '../community/backup.ts';
import { proposeProviders, registerMachines } from '../community/machines.ts';
import { rentFor } from '../market/rent.ts';
import { serveMany } from './serve.ts';

interface CommunityServeOptions extends Omit<ServeOptions, 'lan' | 'lease' | 'storePatience'> {
  readonly free?: boolean;
  readonly providers?: ProviderMode;
  readonly operator?: string;
  readonly maxJobs: number;
  readonly requireStepChecks?: boolean;
  readonly peerAddress?: readonly string[];
}

interface AccountOptions {
  readonly credits?: string;
  readonly addCredits?: string;
  readonly storageGb?: number;
  readonly resultsGb?: number;
  readonly memoryGb?: number;
  readonly maxChats?: number;
  readonly maxJobs?: number;
  readonly maxRunning?: number;
  readonly shares?: number;
  readonly suspend?: boolean;
}

function positive(text: string): number {
  if (/^\d+(\.\d+)?$/.test(text) && Number(text) > 0) return Number(text);
  throw new InvalidArgumentError('Use a positive number, such as 2 or 0.5.');
}

const withQuotas = (command: Command): Command =>
  command
    .option('--storage-gb <n>', 'total size of uploads; a new tenant has 20', positive)
    .option('--results-gb <n>', 'total size of models and checkpoints; a new tenant has 200', positive)
    .option('--memory-gb <n>', "the server's memory for running jobs; a new tenant has 16", positive)
    .option('--max-chats <n>', 'chat and prediction requests at the same time; a new tenant has 4', whole(0, 1_000))
    .option('--max-jobs <n>', 'jobs that are kept, ended ones included; a new tenant has 200', whole(0, 100_000))
    .option('--max-running <n>', 'jobs that run at the same time; a new tenant has 4', whole(0, 1_000))
    .option('--shares <n>', 'weight in the order of the queue; a new tenant has 1', positive);

export function registerCommunity({ command, finish, context }: Registrar): void {
  const community = command(
    'community',
    'run one server on which tenants submit jobs and providers train them',
    '  heliotrope community serve --providers approved --host 0.0.0.0\n  heliotrope community machines invite lab-pc\n  heliotrope community invite alice --credits 100\n  heliotrope community set alice --add-credits 50\n  heliotrope community jobs',
  );
  withAddress(community.command('serve').description('start the market and the host on one port'), 7_420)
    .addOption(
      new Option(
        '--providers <mode>',
        "which machines get jobs and tenants' data: those that you invite or approve, or any; default: the stored choice, else open",
      ).choices(PROVIDER_MODES),
    )
    .option('--free', 'charge nothing; jobs start in the order of fair shares')
    .option('--operator <text>', 'shown to visitors: who runs the server, and what a credit is worth')
    .option('--max-jobs <n>', 'jobs that this host runs at the same time; the others are queued', whole(1, 1_000), 8)
    .option('--require-step-checks', 'refuse machines older than 0.4.0, whose work gets weaker checks or none')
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
  withQuotas(
    community
      .command('invite <name>')
      .description('create a tenant if it is new, and print a single-use link that is valid for 7 days')
      .option('--credits <credits>', "add to the tenant's balance", credits),
  ).action(async (name: string, options: AccountOptions) => finish(await invite(name, options, context())));
  withQuotas(
    community
      .command('set <name>')
      .description("change a tenant's credits, quotas or access")
      .option('--add-credits <credits>', "add to the tenant's balance", credits)
      .option('--suspend', "refuse the tenant's requests, and start none of its jobs")
      .option('--no-suspend', 'end a suspension'),
  ).action(async (name: string, options: AccountOptions) => {
    const change = { ...changeOf(options), isSuspended: options.suspend };
    const tenant = await ask<TenantAccount>(context(), 'PATCH', `/v1/tenants/${encodeURIComponent(name)}`, change);
    finish(show(context(), tenant, [describeTenant(tenant)]));
  });
  community
    .command('tenants')
    .description('list the tenants with their credits and usage')
    .action(async () => {
      const tenants = await ask<TenantAccount[]>(context(), 'GET', '/v1/tenants');
      const none = ['No tenants yet. Invite one: heliotrope community invite NAME'];
      finish(show(context(), tenants, tenants.length === 0 ? none : tenants.map(describeTenant)));
    });
  community
    .command('remove <name>')
    .description('delete a tenant with its jobs, models and files')
    .option('--yes', 'do not ask for confirmation')
    .action(async (name: string, { yes }: { readonly yes?: boolean }) =>
      finish(await remove(name, yes === true, context())),
    );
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
      finish(show(context(), job, [describeJob(job)]));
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
  const providers = options.providers ?? (await proposeProviders(context, store !== undefined));
  const parentGone = new AbortController();
  if (options.parent === true) onParentGone(() => parentGone.abort());
  const { lease, storePatience } = SERVE_DEFAULTS;
  return serveMany(
    { ...options, lan: false, lease, storePatience, withMarket: true, reachedAt: peerAddress },
    context,
    AbortSignal.any([parentGone.signal, stopSignal(['SIGINT', 'SIGHUP', 'SIGBREAK', 'SIGTERM'])]),
    { isFree: free, operator, providers, maxJobs, requiresStepChecks: options.requireStepChecks, rent: rentFor },
  );
}

const changeOf = ({
  credits,
  addCredits,
  storageGb,
  resultsGb,
  memoryGb,
  maxChats,
  maxJobs,
  maxRunning,
  shares,
}: AccountOptions): TenantChange => ({
  credits: credits ?? addCredits,
  quotas: {
    storageBytes: storageGb && Math.round(1e9 * storageGb),
    resultBytes: resultsGb && Math.round(1e9 * resultsGb),
    memoryBytes: memoryGb && Math.round(1e9 * memoryGb),
    chatRequests: maxChats,
    jobs: maxJobs,
    running: maxRunning,
    shares,
  },
});

async function invite(name: string, options: AccountOptions, context: CommandContext): Promise<number> {
  const invited = await ask<Invited>(context, 'POST', '/v1/tenants', { name, ...changeOf(options) });
  if (!context.json)
    tell(`${describeTenant(invited.tenant)}\nSend this link to ${name}. It works once, within 7 days:`);
  return show(context, invited, [invited.link]);
}

async function remove(name: string, isConfirmed: boolean, context: CommandContext): Promise<number> {
  if ((await confirmation(isConfirmed, false)?.(`Delete ${name} with all its jobs, models and files?`)) !== true)
    throw new HelioError('HELIO-1006', `${name} was not deleted.`, 'To confirm, add --yes.');
  await ask(context, 'DELETE', `/v1/tenants/${encodeURIComponent(name)}`, {});
  return show(context, { name, removed: true }, [`${name} is deleted.`]);
}

async function listJobs(context: CommandContext): Promise<number> {
  const jobs: HostedJob[] = [];
  for (let hasMore = true; hasMore; ) {
    const page = await ask<JobList>(
      context,
      'GET',
      `/v1/jobs?limit=1000${jobs.length === 0 ? '' : `&after=${jobs.at(-1)!.id}`}`,
    );
    jobs.push(...page.jobs);
    hasMore = page.hasMore;
  }
  return show(context, jobs, jobs.length === 0 ? ['No jobs.'] : jobs.map(describeJob));
}

function describeTenant({ name, availableMicro, quotas, usage, isSuspended }: TenantAccount): string {
  const parts = [
    ...(isSuspended ? ['suspended'] : []),
    ...(availableMicro === null ? [] : [`${formatCredits(availableMicro)} credits`]),
    `shares ${quotas.shares}`,
    `running ${usage.running} of ${quotas.running}`,
    `jobs ${integer(usage.jobs)} of ${integer(quotas.jobs)}`,
    `uploads ${bytes(usage.storageBytes)} of ${bytes(quotas.storageBytes)}`,
    `results ${bytes(usage.resultBytes)} of ${bytes(quotas.resultBytes)}`,
  ];
  return `${name}: ${parts.join(', ')}`;
}

const describeJob = ({ id, tenant, state, step, steps, name }: HostedJob): string =>
  `${id}  ${tenant.padEnd(12)} ${state.padEnd(10)} step ${integer(step)} of ${integer(steps)}  ${sanitized(name)}`;
