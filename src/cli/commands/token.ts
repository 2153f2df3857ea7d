import { Option } from 'commander';
import { ROLES, type Role } from '../../api/schemas/access.ts';
import { type Grant, Grants, MAX_NAME_CHARS } from '../../host/auth/grants.ts';
import { HelioError } from '../../util/errors.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { duration } from '../common/arguments.ts';
import { type CommandContext, print, printJson, type Registrar, tell } from '../common/context.ts';

export interface TokenOptions {
  readonly role: Role;
  readonly name?: string;
  /** Seconds until the token expires. */
  readonly expires?: number;
  readonly run?: string;
  readonly island?: string;
}

const DEFAULT_VALID_S = 90 * 86_400;

export function registerToken({ command, finish, context }: Registrar): void {
  const token = command(
    'token',
    'create, list and revoke API tokens',
    '  heliotrope token create --role viewer --name grafana\n  heliotrope token create --role owner --run my-run --island attic\n  heliotrope token list\n  heliotrope token revoke ID',
  );
  token
    .command('create')
    .description('create a token and print it once')
    .addOption(new Option('--role <role>', 'role that the token grants').choices(ROLES).default('viewer'))
    .option('--name <name>', 'label for the token')
    .option('--expires <time>', 'how long the token is valid: 24h, 90d; default: 90d', duration)
    .option('--run <run>', 'restrict the token to this run')
    .option('--island <name>', 'with --role owner: the island that the token may control')
    .action((options: TokenOptions) => finish(makeToken(options, context())));
  token
    .command('list')
    .description('list tokens, browser sessions and sign-in links')
    .action(() => finish(listTokens(context())));
  token
    .command('revoke <id>')
    .description('revoke a token, session or link')
    .action((id: string) => finish(revokeToken(id, context())));
}

export function makeToken(options: TokenOptions, context: CommandContext): number {
  const { role, name = role, expires = DEFAULT_VALID_S, run = null, island = null } = options;
  if ((role === 'owner') !== (island !== null) || (island !== null && run === null))
    throw new HelioError(
      'HELIO-1006',
      `--role ${role} ${island === null ? 'is given without --island' : 'is given with --island'}${run === null ? ' and without --run' : ''}.`,
      'Only the owner role takes an island, and it needs both options: `heliotrope token create --role owner --run RUN --island NAME`.',
    );
  if (name.length > MAX_NAME_CHARS)
    throw new HelioError(
      'HELIO-1006',
      `--name has ${name.length} characters.`,
      `Use at most ${MAX_NAME_CHARS}; the name is only a label.`,
    );
  const { secret, grant } = new Grants(context.runs).make({ kind: 'token', name, role, run, island, forS: expires });
  if (context.json) printJson({ token: secret, ...shown(grant) });
  else {
    print(secret);
    tell(`The token is shown only once. To revoke it: heliotrope token revoke ${grant.id}`);
  }
  return 0;
}

export function listTokens(context: CommandContext): number {
  const grants = new Grants(context.runs, undefined, tell).list();
  if (context.json) printJson(grants.map(shown));
  else if (grants.length === 0)
    print(
      'No tokens or sessions. Create a token with `heliotrope token create`, or a sign-in link with `heliotrope dashboard`.',
    );
  for (const { id, kind, role, run, island, name, expiresS } of context.json ? [] : grants) {
    const what = island === null ? (run ?? 'all runs') : `${island} of ${run}`;
    const until = new Date(1000 * expiresS).toISOString().slice(0, 16).replace('T', ' ');
    print(`  ${id}  ${kind.padEnd(8)} ${role.padEnd(9)} ${what.padEnd(24)} until ${until}  ${sanitized(name)}`);
  }
  return 0;
}

export function revokeToken(id: string, context: CommandContext): number {
  if (!new Grants(context.runs).revoke(id))
    throw new HelioError('HELIO-1006', `There is no token ${id}.`, '`heliotrope token list` shows them all.');
  if (context.json) printJson({ id, revoked: true });
  else print(`${id} is revoked.`);
  return 0;
}

const shown = ({ sha256: _, ...grant }: Grant): Omit<Grant, 'sha256'> => grant;
