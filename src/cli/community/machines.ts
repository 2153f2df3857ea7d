import { Argument, type Command } from 'commander';
import { machineStateText, PROVIDERS_TEXT } from '../../api/schemas/machine-text.ts';
import type { InvitedMachine, MachineChange, MachineList, MachineView } from '../../api/schemas/machines.ts';
import { PROVIDER_MODES, type ProviderMode } from '../../market/core/model/machines.ts';
import { count } from '../../util/format.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { collect, whole } from '../common/arguments.ts';
import { type CommandContext, type Registrar, tell } from '../common/context.ts';
import { ask, printResult } from './ask.ts';

interface MachineOptions {
  readonly name?: string;
  readonly retry?: boolean;
  /** False with `--no-group`. */
  readonly group?: string[] | false;
}

interface InviteOptions {
  readonly group?: string[];
  readonly uses: number;
  readonly days: number;
}

const MACHINES = '/v1/operator/machines';
const INVITATIONS = '/v1/operator/machine-invitations';
const GROUPS = '/v1/operator/machine-groups';

const withDetails = (command: Command): Command =>
  command
    .option('--name <name>', 'the name that you and tenants see')
    .option('--group <name>', "replace the machine's groups; may be repeated", (name, before?: string[] | false) => [
      ...(before || []),
      name,
    ]);

export function registerMachines(community: Command, { finish, context }: Pick<Registrar, 'finish' | 'context'>): void {
  const machines = community.command('machines').description('list, invite, approve, suspend and remove machines');
  const change =
    (state: MachineChange['state']) =>
    async (named: string, { name, group, retry }: MachineOptions) => {
      const body: MachineChange = {
        state,
        name,
        groups: group === false ? [] : group,
        ...(retry && { isBenched: false }),
      };
      const machine = await ask<MachineView>(context(), 'PATCH', `${MACHINES}/${encodeURIComponent(named)}`, body);
      finish(printResult(context(), machine, [describeMachine(machine)]));
      if (state === 'suspended') await warnIfOpen(context());
    };
  machines
    .command('list', { isDefault: true })
    .description('list the machines and the open invitations')
    .action(async () => {
      const list = await ask<MachineList>(context(), 'GET', MACHINES);
      finish(printResult(context(), list, describeList(list)));
    });
  machines
    .command('invite <name>')
    .description("print a link for a machine's owner, which offers the download and approves the machine")
    .option('--group <name>', 'put the machine into this group; may be repeated', collect)
    .option('--uses <n>', 'machines that may use the link; several keep their own names', whole(1, 1_000), 1)
    .option('--days <n>', 'days for which the link is valid', whole(1, 365), 7)
    .action(async (name: string, options: InviteOptions) => finish(await invite(name, options, context())));
  machines
    .command('revoke <invitation>')
    .description('revoke an invitation; machines that have used it stay approved')
    .action(async (id: string) => {
      await ask(context(), 'DELETE', `${INVITATIONS}/${encodeURIComponent(id)}`, {});
      finish(printResult(context(), { id, revoked: true }, [`The invitation ${id} is revoked.`]));
    });
  withDetails(machines.command('approve <machine>'))
    .description('let the machine with this ID or name train jobs; also ends a suspension')
    .action(change('approved'));
  withDetails(machines.command('set <machine>'))
    .description("change a machine's name or groups, or end its benching")
    .option('--retry', 'give a benched machine jobs again')
    .option('--no-group', 'take the machine out of all groups')
    .action(change(undefined));
  machines
    .command('suspend <machine>')
    .description("end a machine's work and access at once, until it is approved again")
    .action(change('suspended'));
  machines
    .command('remove <machine>')
    .description("end a machine's work and access at once, and take it out of its groups")
    .action(async (machine: string) => {
      await ask(context(), 'DELETE', `${MACHINES}/${encodeURIComponent(machine)}`, {});
      finish(
        printResult(context(), { machine, removed: true }, [`${machine} is removed. Its owner keeps its credits.`]),
      );
      await warnIfOpen(context());
    });
  registerGroups(community, { finish, context });
  community
    .command('providers')
    .description('show or set whether machines need approval, without a restart')
    .addArgument(new Argument('[mode]').choices(PROVIDER_MODES))
    .action(async (mode: ProviderMode | undefined) => {
      const { providers, isChosen } = await (mode === undefined
        ? ask<MachineList>(context(), 'GET', MACHINES)
        : ask<MachineList>(context(), 'PATCH', '/v1/operator/enrollment', { providers: mode }));
      finish(printResult(context(), { providers, isChosen }, [PROVIDERS_TEXT[providers]]));
    });
}

function registerGroups(community: Command, { finish, context }: Pick<Registrar, 'finish' | 'context'>): void {
  const groups = community
    .command('groups')
    .description('define groups of machines to which tenants can restrict jobs');
  const list = async (): Promise<void> => {
    const { groups: names, machines } = await ask<MachineList>(context(), 'GET', MACHINES);
    const members = names.map((name) => ({
      name,
      machines: machines
        .filter((each) => each.state === 'approved' && each.groups.includes(name))
        .map((each) => each.name),
    }));
    const lines = members.map((each) =>
      sanitized(`${each.name}: ${each.machines.join(', ') || 'no approved machines'}`, 10_000),
    );
    finish(
      printResult(
        context(),
        members,
        lines.length > 0 ? lines : ['No groups. Add one: heliotrope community groups add NAME'],
      ),
    );
  };
  groups.command('list', { isDefault: true }).description('list the groups with their approved machines').action(list);
  groups
    .command('add <name>')
    .description('add a group; `community machines set` puts machines into it')
    .action((name: string) => ask(context(), 'POST', GROUPS, { name }).then(list));
  groups
    .command('remove <name>')
    .description('remove a group that no unfinished job needs')
    .action((name: string) => ask(context(), 'DELETE', `${GROUPS}?${new URLSearchParams({ name })}`, {}).then(list));
}

async function invite(name: string, { group, uses, days }: InviteOptions, context: CommandContext): Promise<number> {
  const invited = await ask<InvitedMachine>(context, 'POST', INVITATIONS, { name, groups: group, uses, days });
  if (!context.json)
    tell(
      [
        ...(invited.notices ?? []),
        `This link approves ${count(uses, 'machine')} within ${count(days, 'day')}. The owner opens it in a browser, or runs: heliotrope provide --market 'LINK'`,
      ].join('\n'),
    );
  return printResult(context, invited, [invited.link]);
}

async function warnIfOpen(context: CommandContext): Promise<void> {
  if ((await ask<MachineList>(context, 'GET', MACHINES)).providers === 'open')
    tell(
      'This server is open, so the machine can return with a new key. To prevent that: heliotrope community providers approved',
    );
}

function describeList({ providers, machines, invitations }: MachineList): readonly string[] {
  return [
    PROVIDERS_TEXT[providers],
    ...(machines.length === 0 ? ['No machines yet. Invite one: heliotrope community machines invite NAME'] : []),
    ...machines.map(describeMachine),
    ...invitations.map(
      ({ id, name, uses, used, expiresAtS }) =>
        `${id}  invitation for ${sanitized(name)}: ${used} of ${uses} used, valid until ${new Date(1000 * expiresAtS).toISOString().slice(0, 10)}`,
    ),
    ...(machines.some(({ state }) => state === 'waiting')
      ? ["Confirm a machine's ID with its owner, then run: heliotrope community machines approve ID"]
      : []),
  ];
}

function describeMachine(machine: MachineView): string {
  const { id, name, groups, hardware, isOnline, work, health } = machine;
  const parts = [
    machineStateText(machine),
    ...(isOnline ? [] : ['not on offer']),
    ...work.map((each) => `trains ${each.name}`),
    ...(hardware === null ? [] : [hardware]),
    ...(groups.length === 0 ? [] : [`groups: ${groups.join(', ')}`]),
    ...(health.state === 'healthy' ? [] : [`${health.state}: ${health.reason}`]),
  ];
  return sanitized(`${id}  ${name}: ${parts.join('; ')}`, 1_000);
}
