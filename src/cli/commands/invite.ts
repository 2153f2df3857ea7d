import path from 'node:path';
import { Option } from 'commander';
import { islandNameOf, JOIN_DEFAULTS } from '../../api/join/options.ts';
import { workerSecretOf, writeWorkerLink } from '../../coordinator/run/merge-workers/link.ts';
import { readWorkersStatus } from '../../coordinator/run/merge-workers/status.ts';
import { writeVerifierLink } from '../../coordinator/run/verification/trusted/wire.ts';
import { type IssuedInvitation, issuedIn, recordInvitation } from '../../coordinator/run-folder/invitations-file.ts';
import { openingCommand } from '../../coordinator/run-folder/resume-command.ts';
import { findRun } from '../../coordinator/run-folder/run-folder.ts';
import { runKeyOf } from '../../coordinator/run-folder/run-key.ts';
import { isReportedFinished } from '../../coordinator/run-folder/summary-file.ts';
import { claimedInvitation, readLink } from '../../exchange/protocol/invitation.ts';
import { Grants } from '../../host/auth/grants.ts';
import {
  hasSecureLinks,
  inviteTo,
  isLoopbackOnly,
  lastServed,
  newInvitationId,
  readServed,
} from '../../host/listener/addresses.ts';
import { hostFolder } from '../../host/listener/host-address.ts';
import { HelioError } from '../../util/errors.ts';
import { integer } from '../../util/format.ts';
import { duration, whole } from '../common/arguments.ts';
import { type CommandContext, print, printJson, type Registrar, tell } from '../common/context.ts';
import { askCoordinator, askOtherHost } from '../common/host-client.ts';

export interface InviteOptions {
  readonly role: 'island' | 'verifier' | 'worker';
  /** Seconds until the invitation expires; default: one day, or 90 for a verifier. */
  readonly expires?: number;
  readonly uses: number;
  /** The island that the invitation is for. */
  readonly name?: string;
  readonly list?: boolean;
  readonly revoke?: string;
  readonly evict?: boolean;
}

const DAY_S = 86_400;
const VERIFIER_VALID_S = 90 * DAY_S;

interface Invited {
  readonly invitation: string;
  readonly islands: number;
  readonly revoked: boolean;
  readonly names?: readonly string[];
}

export function registerInvite({ command, finish, context }: Registrar): void {
  command(
    'invite [run]',
    'create an invitation link for a run that is hosted on this machine',
    '  heliotrope invite my-run --expires 24h --uses 5\n  heliotrope invite my-run --name ada   # for one volunteer\n  heliotrope invite --role verifier   # for all runs of this server',
  )
    .addOption(
      new Option(
        '--role <role>',
        'role to grant: island trains, verifier recomputes the checks of rented islands, and worker merges slices',
      )
        .choices(['island', 'verifier', 'worker'])
        .default('island'),
    )
    .option(
      '--expires <time>',
      'how long the invitation is valid: 30m, 24h, 7d; default: 24h, or 90d for a verifier',
      duration,
    )
    .option('--uses <n>', 'maximum number of islands that may use the invitation', whole(1, 1_000_000), 1)
    .option('--name <name>', 'the island that the invitation is for; the printed command and --list show it')
    .option('--list', 'list all invitations and the islands that joined with each')
    .option('--revoke <id>', 'revoke an invitation')
    .addOption(new Option('--evict', 'with --revoke: also remove the islands that joined with it'))
    .action(async (run: string | undefined, options: InviteOptions) => finish(await invite(run, options, context())));
}

export async function invite(
  run: string | undefined,
  options: InviteOptions,
  context: CommandContext,
): Promise<number> {
  const { expires = DAY_S, uses, role, list, revoke, evict } = options;
  const name = invitedName(options);
  if (role === 'verifier' && list !== true && revoke === undefined) return inviteVerifier(run, options, context);
  if (run === undefined)
    throw new HelioError(
      'HELIO-1006',
      'The name of the run is missing.',
      'Use `heliotrope invite RUN`. Verifiers are listed and revoked with `heliotrope token`.',
    );
  if (role === 'worker' && list !== true && revoke === undefined) return inviteWorker(run, context);
  let folder: string;
  try {
    folder = findRun(context.runs, run);
  } catch (missing) {
    return inviteElsewhere(run, options, missing, context);
  }
  const issued = issuedIn(folder);
  if (list === true) {
    const used = await askCoordinator<readonly Invited[]>(folder, 'GET', '/v1/invitations');
    return show(withIssued(used, issued, Date.now() / 1000), context);
  }
  if (revoke !== undefined) {
    const at = `/v1/invitations/${encodeURIComponent(revoke)}/revoke`;
    const taken = await askCoordinator<Invited>(folder, 'POST', at, { islands: evict === true });
    if (taken.islands === 0 && !issued.has(revoke))
      tell(`No island joined with ${revoke}, and it was not created on this host. Check the ID with --list.`);
    return show([described(taken, issued.get(revoke))], context);
  }
  if (isReportedFinished(folder)) tell(`${run} is finished: this link works only while the run is served again.`);
  const served = readServed(folder);
  const id = newInvitationId(folder);
  const expiresAt = Math.floor(Date.now() / 1000 + expires);
  const link = await inviteTo(served, await runKeyOf(folder), {
    id,
    uses,
    expiresAt,
  });
  recordInvitation(folder, { id, uses, expiresAt, by: 'invite', name });
  if (context.json) printJson({ run, role, id, uses, expiresAt: new Date(1000 * expiresAt).toISOString(), link });
  else {
    print(joinCommand(link, name));
    if (isLoopbackOnly(served)) {
      const command = openingCommand(folder, served.listens.host);
      tell(`only this machine can use the link; for other machines, restart the host with: ${command}`);
    }
    tell(`to revoke it: heliotrope invite ${run} --revoke ${id}`);
  }
  return 0;
}

/** Without a fixed name, a restarted island is a new one, and finds its invitation used up. */
const joinCommand = (link: string, name: string | undefined): string =>
  `heliotrope join '${link}'${name === undefined ? '' : ` --name ${name}`}`;

/** @throws HelioError HELIO-1006 */
function invitedName({ name, uses, role, list, revoke }: InviteOptions): string | undefined {
  if (name === undefined) return undefined;
  if (uses === 1 && role === 'island' && list !== true && revoke === undefined)
    return islandNameOf({ ...JOIN_DEFAULTS, name });
  throw new HelioError(
    'HELIO-1006',
    '--name applies only to a new invitation for one island.',
    'Remove it. To remove an island, find its ID with --list, and use --revoke ID --evict.',
  );
}

/** Creates a link for a trusted verifier. Without a run, it is valid for all runs of the server in the runs folder. */
function inviteVerifier(run: string | undefined, options: InviteOptions, context: CommandContext): number {
  const folder = run === undefined ? undefined : findRun(context.runs, run);
  const served = folder === undefined ? lastServed(hostFolder(context.runs)) : readServed(folder);
  if (served === undefined)
    throw new HelioError(
      'HELIO-1005',
      `No server has hosted the runs in ${context.runs}, so there is no address for a verifier.`,
      'Start the server first, or name a run: `heliotrope invite RUN --role verifier`.',
    );
  const { role, expires: forS = VERIFIER_VALID_S } = options;
  const scope = { run: folder === undefined ? null : path.basename(folder), island: null };
  const terms = { kind: 'verifier', name: 'a trusted verifier', role: 'viewer', forS } as const;
  const { secret, grant } = new Grants(context.runs).make({ ...terms, ...scope });
  const { addresses, fingerprint } = served;
  const host = { addresses, secure: hasSecureLinks(served), fingerprint: fingerprint ?? undefined };
  const link = writeVerifierLink(host, secret);
  const expiresAt = new Date(1000 * grant.expiresS).toISOString();
  if (context.json) printJson({ run: grant.run, role, id: grant.id, expiresAt, link });
  else {
    print(`heliotrope join '${link}'`);
    tell(
      'run it only on a machine that you trust: it sees training data, and its results decide who is paid or banned',
    );
    if (isLoopbackOnly(served)) tell('only this machine can use the link, because it names a loopback address');
    tell(`to revoke it: heliotrope token revoke ${grant.id}`);
  }
  return 0;
}

/** Prints the link that all merge workers of a run share. */
function inviteWorker(run: string, context: CommandContext): number {
  const folder = findRun(context.runs, run);
  if (readWorkersStatus(folder) === undefined)
    throw new HelioError(
      'HELIO-1006',
      `${run} uses no merge workers.`,
      `Host it with them: \`heliotrope serve --resume ${run} --merge-workers N\`.`,
    );
  const link = writeWorkerLink(readServed(folder), workerSecretOf(folder));
  if (context.json) printJson({ run, role: 'worker', link });
  else {
    print(`heliotrope worker '${link}'`);
    tell('run it only on machines that you trust: they hold the weights, and the host does not check their merges');
  }
  return 0;
}

/** Creates an invitation to a run on another host of the same cluster. That host signs the link and keeps the list. */
async function inviteElsewhere(
  run: string,
  { expires = DAY_S, uses, role, list, revoke, name }: InviteOptions,
  missing: unknown,
  context: CommandContext,
): Promise<number> {
  const at = `/v1/runs/${encodeURIComponent(run)}`;
  if (list === true || revoke !== undefined) {
    await askOtherHost(missing, context, 'GET', at);
    throw new HelioError(
      'HELIO-1006',
      `${run} runs on another host, which keeps the list of its invitations.`,
      "Run this command on that host's machine.",
    );
  }
  const terms = { uses, expiresS: Math.round(expires) };
  const { link } = await askOtherHost<{ readonly link: string }>(missing, context, 'POST', `${at}/invitations`, terms);
  const { id, expiresAt } = claimedInvitation(readLink(link).invitation ?? '')!;
  if (context.json) printJson({ run, role, id, uses, expiresAt: new Date(1000 * expiresAt).toISOString(), link });
  else {
    print(joinCommand(link, name));
    tell(`to revoke it, on the machine of its host: heliotrope invite ${run} --revoke ${id}`);
  }
  return 0;
}

const WHAT: Readonly<Record<Listed['by'], string>> = {
  serve: 'the link that serve prints',
  invite: 'a link created by invite',
  other: 'a join code, an approved request, or created elsewhere',
};

interface Listed extends Invited {
  readonly by: IssuedInvitation['by'] | 'other';
  /** The use limit and expiry; null if this host did not create the invitation, as with a join code. */
  readonly uses: number | null;
  readonly expiresAt: string | null;
  /** The island for which it was created. */
  readonly name?: string | undefined;
}

const described = (invited: Invited, issued: IssuedInvitation | undefined): Listed => ({
  ...invited,
  by: issued?.by ?? 'other',
  uses: issued?.uses ?? null,
  name: issued?.name,
  expiresAt: issued === undefined ? null : new Date(1000 * issued.expiresAt).toISOString(),
});

/** Lists used and revoked invitations, followed by unused ones that have not expired. */
function withIssued(
  used: readonly Invited[],
  issued: ReadonlyMap<string, IssuedInvitation>,
  nowS: number,
): readonly Listed[] {
  const known = new Set(used.map(({ invitation }) => invitation));
  const unused = [...issued.values()]
    .filter(({ id, expiresAt }) => !known.has(id) && expiresAt > nowS)
    .map(({ id }) => ({ invitation: id, islands: 0, revoked: false }));
  return [...used, ...unused].map((each) => described(each, issued.get(each.invitation)));
}

function show(invitations: readonly Listed[], context: CommandContext): number {
  if (context.json) printJson(invitations);
  else if (invitations.length === 0) print('This run has no invitations.');
  else {
    const width = invitations.reduce((max, { invitation }) => Math.max(max, invitation.length + 2), 14);
    print(`${'ID'.padEnd(width)} ${'islands'.padEnd(16)} ${'valid until, UTC'.padEnd(18)} what`);
    for (const { invitation, islands, revoked, uses, expiresAt, by, name, names = [] } of invitations) {
      const used = `${integer(islands)}${uses === null ? '' : ` of ${integer(uses)}`}`;
      const until = revoked ? 'revoked' : (expiresAt?.slice(0, 16).replace('T', ' ') ?? '–');
      const joined = names.length === 0 ? '' : `; used by ${names.join(', ')}${islands > names.length ? ', …' : ''}`;
      const what = `${WHAT[by]}${name === undefined ? '' : ` for ${name}`}${joined}`;
      print(`${invitation.padEnd(width)} ${used.padEnd(16)} ${until.padEnd(18)} ${what}`);
    }
  }
  return 0;
}
