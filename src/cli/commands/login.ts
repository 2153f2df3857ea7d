import { hostname } from 'node:os';
import { Connection, RequestError } from '../../api/client/connection.ts';
import {
  acceptInvitation,
  forgetLogin,
  notLoggedIn,
  parseLink,
  savedLogin,
  saveLogin,
} from '../../api/client/login.ts';
import type { TenantAccount } from '../../api/schemas/community.ts';
import { HelioError } from '../../util/errors.ts';
import { type CommandContext, print, printJson, type Registrar, tell } from '../common/context.ts';
import { accountLines } from '../tenant/job-text.ts';

export function registerLogin({ command, finish, context }: Registrar): void {
  command(
    'login [link]',
    'log in to a community server with an invitation; without a link, show your account',
    "  heliotrope login 'https://train.example.org/#open=CODE'\n  HELIOTROPE_TOKEN=TOKEN heliotrope login https://train.example.org\n  heliotrope login --show-token",
  )
    .option('--show-token', 'print the API token, for OpenAI clients and other programs')
    .option('--browser', 'print a single-use link that logs in a browser or another machine')
    .action(async (link: string | undefined, options: LoginOptions) => finish(await logIn(link, options, context())));
  command('logout', "log out of the community server, and revoke this machine's token", '  heliotrope logout').action(
    async () => finish(await logOut(context())),
  );
}

interface LoginOptions {
  readonly showToken?: boolean;
  readonly browser?: boolean;
}

async function logIn(link: string | undefined, options: LoginOptions, context: CommandContext): Promise<number> {
  const { environment } = context;
  let login = savedLogin(environment);
  if (link !== undefined) {
    const { url, code } = parseLink(link);
    if (login !== undefined && new URL(login.url).origin !== new URL(url).origin)
      throw new HelioError(
        'HELIO-1006',
        `You are logged in to ${new URL(login.url).origin}, and a new login would replace its token.`,
        'Run `heliotrope logout` first. To keep both logins, set HELIOTROPE_HOME to another folder for this one.',
      );
    const earlier = login;
    const token = code === undefined ? environment.HELIOTROPE_TOKEN : undefined;
    login = token ? { url, token } : await acceptInvitation(link, `command line on ${hostname()}`.slice(0, 100));
    // The invitation is used up, so its token is kept even if the next request fails.
    if (!token) saveLogin(environment, login);
    if (!token && earlier !== undefined)
      tell(
        'This login replaces your earlier one on this machine. To use two accounts, give each its own HELIOTROPE_HOME.',
      );
  }
  if (login === undefined) throw notLoggedIn();
  const connection = new Connection({ ...login, retryS: 10, onNotice: tell });
  const account = await connection.json<TenantAccount>({ method: 'GET', at: '/v1/tenant' });
  if (link !== undefined) saveLogin(environment, login);
  const linkRequest = { method: 'POST', at: '/v1/tenant/links', body: {} } as const;
  const secrets = {
    ...(options.showToken === true && { token: login.token }),
    ...(options.browser === true && (await connection.json<{ readonly link: string }>(linkRequest))),
  };
  // The token may go to an OpenAI client, which shows no notice before an upload.
  if (options.showToken === true && process.stderr.isTTY) tell(account.notice);
  const asked = Object.values(secrets);
  if (context.json) printJson({ url: login.url, account, ...secrets });
  else for (const line of asked.length > 0 ? asked : accountLines(account, connection.origin)) print(line);
  return 0;
}

async function logOut({ environment, json }: CommandContext): Promise<number> {
  const login = savedLogin(environment);
  if (login === undefined) throw notLoggedIn();
  const connection = new Connection({ ...login, retryS: 0 });
  let isRevoked = false;
  try {
    if (login.tokenId !== undefined) {
      await connection.json({ method: 'DELETE', at: `/v1/tenant/tokens/${encodeURIComponent(login.tokenId)}` });
      isRevoked = true;
    }
  } catch (error) {
    if (!(error instanceof HelioError)) throw error;
    isRevoked = error instanceof RequestError && error.status === 401;
    if (!isRevoked) tell(`${error.what} The token may stay valid until it expires.`);
  }
  forgetLogin(environment);
  if (json) printJson({ url: login.url, isRevoked });
  else print(`Logged out of ${connection.origin}. Your jobs continue.`);
  return 0;
}
