/** The `community` commands for tenants' accounts. */
import { readFileSync, statSync } from 'node:fs';
import { type Command, InvalidArgumentError } from 'commander';
import type { ClassListImport, CreditEntry, ImportedRow, PersonalLink } from '../../api/schemas/administration.ts';
import type { Invited, TenantAccount, TenantChange } from '../../api/schemas/community.ts';
import {
  ACTION_LABELS,
  CREDIT_LABELS,
  importSummary,
  invitationsCsv,
  MAX_CLASS_LIST_BYTES,
} from '../../api/schemas/people-text.ts';
import { formatCredits } from '../../market/core/ledger/money.ts';
import { HelioError } from '../../util/errors.ts';
import { bytes, count, integer } from '../../util/format.ts';
import { foldName } from '../../util/formats/cells.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { credits, whole } from '../common/arguments.ts';
import { confirmation } from '../common/confirm.ts';
import { type CommandContext, printJson, type Registrar, tell } from '../common/context.ts';
import { ask, printResult } from './ask.ts';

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
  readonly removeCredits?: string;
  readonly note?: string;
  readonly displayName?: string;
  readonly group?: string;
  readonly email?: string;
  readonly new?: boolean;
}

function positive(text: string): number {
  if (/^\d+(\.\d+)?$/.test(text) && Number(text) > 0) return Number(text);
  throw new InvalidArgumentError('Use a positive number, such as 2 or 0.5.');
}

const withQuotas = (command: Command): Command =>
  command
    .option('--storage-gb <n>', 'total size of uploads; a new tenant has 20', positive)
    .option('--results-gb <n>', 'total size of models and checkpoints; a new tenant has 200', positive)
    .option('--memory-gb <n>', "the server's memory for running jobs; a new tenant has no limit", positive)
    .option('--max-chats <n>', 'chat and prediction requests at the same time; a new tenant has 4', whole(0, 1_000))
    .option('--max-jobs <n>', 'jobs that are kept, ended ones included; a new tenant has 200', whole(0, 100_000))
    .option('--max-running <n>', 'jobs that run at the same time; a new tenant has 4', whole(0, 1_000))
    .option('--shares <n>', 'weight in the order of the queue; a new tenant has 1', positive);

type ImportOptions = AccountOptions & { readonly dryRun?: boolean; readonly yes?: boolean };

const withProfile = (command: Command): Command =>
  command
    .option('--display-name <text>', 'the name that pages show')
    .option('--email <address>', 'tells namesakes apart; the server sends no mail');

const withChanges = (command: Command): Command =>
  withQuotas(command)
    .option('--add-credits <credits>', "add to the tenant's balance", credits)
    .option('--remove-credits <credits>', 'take back from the available balance', credits)
    .option('--note <text>', 'the reason, for the history of the credits')
    .option('--group <name>', "move to this class or team; '' for none")
    .option('--suspend', "refuse the tenant's requests, and start none of its jobs")
    .option('--no-suspend', 'end a suspension');

const pathOf = (name: string): string => `/v1/tenants/${encodeURIComponent(name)}`;

export function addPeopleCommands(
  community: Command,
  { finish, context }: Pick<Registrar, 'finish' | 'context'>,
): void {
  withQuotas(withProfile(community.command('invite <name>')))
    .description('create a tenant if it is new, and print a single-use link that is valid for 7 days')
    .option('--credits <credits>', "add to the tenant's balance", credits)
    .option('--group <name>', 'a class or team')
    .option('--new', 'create an account even if another tenant has this name')
    .action(async (name: string, options: AccountOptions) => finish(await invite(name, options, context())));
  withQuotas(community.command('import <file>'))
    .description('create the missing tenants of a class list (CSV or Excel), and print their links as CSV')
    .option('--credits <credits>', 'for each new tenant whose row has none', credits)
    .option('--group <name>', 'for each row that has none')
    .option('--dry-run', 'show what would change')
    .option('--yes', 'do not ask for confirmation')
    .action(async (file: string, options: ImportOptions) => finish(await importList(file, options, context())));
  community
    .command('invite-group <group>')
    .description('print a new link for each tenant of a group, as CSV')
    .action(async (group: string) => {
      const names = await membersOf(group, context());
      const links = await ask<PersonalLink[]>(context(), 'POST', '/v1/operator/people/invitations', { names });
      finish(showLinks(context(), links, links));
    });
  withChanges(withProfile(community.command('set <name>')))
    .description("change a tenant's name, credits, quotas or access")
    .action(async (name: string, options: AccountOptions) => {
      const tenant = await ask<TenantAccount>(context(), 'PATCH', pathOf(name), changeOf(options));
      finish(printResult(context(), tenant, [describeTenant(tenant)]));
    });
  withChanges(community.command('set-group <group>'))
    .description('change the credits, quotas or access of each tenant of a group')
    .action(async (group: string, options: AccountOptions) => {
      const change = { names: await membersOf(group, context()), ...changeOf(options) };
      const tenants = await ask<TenantAccount[]>(context(), 'PATCH', '/v1/operator/people', change);
      finish(printResult(context(), tenants, tenants.map(describeTenant)));
    });
  community
    .command('tenants')
    .description('list the tenants with their credits and usage')
    .action(async () => {
      const tenants = await ask<TenantAccount[]>(context(), 'GET', '/v1/tenants');
      const none = ['No tenants yet. Invite one: heliotrope community invite NAME'];
      finish(printResult(context(), tenants, tenants.length === 0 ? none : tenants.map(describeTenant)));
    });
  community
    .command('credits <name>')
    .description("list the changes of a tenant's balance, newest first")
    .action(async (name: string) => {
      const entries = await ask<CreditEntry[]>(context(), 'GET', `${pathOf(name)}/credits`);
      finish(printResult(context(), entries, entries.length === 0 ? ['No credits yet.'] : entries.map(describeEntry)));
    });
  community
    .command('sign-out <name>')
    .description("revoke all of a tenant's sessions, tokens and unused links")
    .action(async (name: string) => {
      await ask(context(), 'DELETE', `${pathOf(name)}/tokens`, {});
      finish(
        printResult(context(), { name, isSignedOut: true }, [`${name} is signed out, and needs a new invitation.`]),
      );
    });
  community
    .command('remove <name>')
    .description('delete a tenant with its jobs, models and files')
    .option('--yes', 'do not ask for confirmation')
    .action(async (name: string, { yes }: { readonly yes?: boolean }) =>
      finish(await remove(name, yes === true, context())),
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
  removeCredits,
  note,
  displayName,
  group,
  email,
  suspend,
}: AccountOptions): TenantChange => ({
  credits: credits ?? addCredits,
  removeCredits,
  note,
  displayName,
  group: group === '' ? null : group,
  email: email === '' ? null : email,
  isSuspended: suspend,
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
  const invited = await ask<Invited>(context, 'POST', '/v1/tenants', {
    name,
    isNew: options.new,
    ...changeOf(options),
  });
  if (!context.json)
    tell(`${describeTenant(invited.tenant)}\nSend this link to ${name}. It works once, within 7 days:`);
  return printResult(context, invited, [invited.link]);
}

async function membersOf(group: string, context: CommandContext): Promise<readonly string[]> {
  const tenants = (await ask<TenantAccount[]>(context, 'GET', '/v1/tenants')).filter((each) => each.group);
  const members = tenants.filter((each) => foldName(each.group!) === foldName(group));
  if (members.length > 0) return members.map(({ name }) => name);
  const groups = [...new Set(tenants.map((each) => each.group))].join(', ');
  const remedy =
    groups === '' ? 'Add one: `heliotrope community set NAME --group GROUP`.' : `The groups are: ${groups}.`;
  throw new HelioError('HELIO-1005', `No tenant is in the group ${group}.`, remedy);
}

async function importList(file: string, options: ImportOptions, context: CommandContext): Promise<number> {
  const stats = statSync(file, { throwIfNoEntry: false });
  if (stats === undefined || stats.isDirectory())
    throw new HelioError('HELIO-1002', `${file} is not a file.`, 'Check the path of the class list.');
  if (stats.size > MAX_CLASS_LIST_BYTES)
    throw new HelioError(
      'HELIO-1002',
      `${file} is larger than ${bytes(MAX_CLASS_LIST_BYTES)}.`,
      'Remove unused columns, or split the list.',
    );
  const request = { base64: readFileSync(file, 'base64'), ...changeOf(options), group: options.group || undefined };
  const send = (isPreview: boolean): Promise<ClassListImport> =>
    ask(context, 'POST', '/v1/operator/people/import', { ...request, isPreview });
  const preview = await send(true);
  const lines = [...preview.rows.map(describeRow), ...preview.notices, importSummary(preview.rows)].map((line) =>
    sanitized(line, 1_000),
  );
  const hasErrors = preview.rows.some(({ action }) => action === 'error');
  if (options.dryRun === true) {
    printResult(context, preview, lines);
    return hasErrors ? 1 : 0;
  }
  const confirm = confirmation(options.yes, false);
  if (!context.json || (confirm !== undefined && options.yes !== true)) tell(lines.join('\n'));
  // Without a terminal, only plain rows are imported: a row that changes an account, or may match a namesake, needs
  // --yes.
  const isPlain = preview.rows.every(({ action, note }) => action === 'create' || note === null);
  if (!hasErrors && !(await (confirm?.('Import this list?') ?? isPlain)))
    throw new HelioError(
      'HELIO-1006',
      'Nobody was imported.',
      'Check the rows that match existing accounts with --dry-run. To confirm, add --yes.',
    );
  const imported = await send(false);
  return showLinks(context, imported, imported.invitations);
}

function showLinks({ json }: CommandContext, value: object, links: readonly PersonalLink[]): number {
  if (json) printJson(value);
  else {
    tell(`${count(links.length, 'link')}. Each works once, within 7 days. Give each person only their own.`);
    process.stdout.write(invitationsCsv(links));
  }
  return 0;
}

async function remove(name: string, isConfirmed: boolean, context: CommandContext): Promise<number> {
  if ((await confirmation(isConfirmed, false)?.(`Delete ${name} with all its jobs, models and files?`)) !== true)
    throw new HelioError('HELIO-1006', `${name} was not deleted.`, 'To confirm, add --yes.');
  await ask(context, 'DELETE', pathOf(name), {});
  return printResult(context, { name, removed: true }, [`${name} is deleted.`]);
}

function describeTenant(tenant: TenantAccount): string {
  const { name, displayName, group, availableMicro, quotas, usage, isSuspended } = tenant;
  const about = [displayName === name ? undefined : displayName, group].filter(Boolean).join(', ');
  const parts = [
    ...(isSuspended ? ['suspended'] : []),
    ...(availableMicro === null ? [] : [`${formatCredits(availableMicro)} credits`]),
    `shares ${quotas.shares}`,
    `running ${usage.running} of ${quotas.running}`,
    `jobs ${integer(usage.jobs)} of ${integer(quotas.jobs)}`,
    `uploads ${bytes(usage.storageBytes)} of ${bytes(quotas.storageBytes)}`,
    `results ${bytes(usage.resultBytes)} of ${bytes(quotas.resultBytes)}`,
  ];
  return `${name}${about && ` (${about})`}: ${parts.join(', ')}`;
}

function describeRow({ line, action, name, displayName, group, creditsMicro, note }: ImportedRow): string {
  const parts = [name, group, creditsMicro > 0 && `${formatCredits(creditsMicro)} credits`].filter(Boolean).join(', ');
  return `line ${line}, ${ACTION_LABELS[action]}: ${displayName}${parts && ` (${parts})`}${note === null ? '' : `. ${note}`}`;
}

function describeEntry({ atS, kind, note, amountMicro, balanceMicro }: CreditEntry): string {
  const amounts = [amountMicro, balanceMicro].map((micro) => formatCredits(micro).padStart(12)).join(' ');
  return `${new Date(1000 * atS).toISOString().slice(0, 10)} ${amounts}  ${CREDIT_LABELS[kind]}${note === null ? '' : `: ${sanitized(note, 100)}`}`;
}
