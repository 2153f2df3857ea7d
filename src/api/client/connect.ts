import { hostname } from 'node:os';
import { HelioError } from '../../util/errors.ts';
import { plain } from '../../util/terminal-text.ts';
import { openClient } from './client.ts';
import { acceptInvitation, type Login, notLoggedIn, parseLink, savedLogin } from './login.ts';
import type { RunBundle } from './transfers.ts';
import type { Client, ConnectOptions } from './types.ts';

/** Opens a client, and checks its token. */
export async function connectClient<Run>(
  options: ConnectOptions,
  bundle: (run: Run, signal: AbortSignal | undefined) => Promise<RunBundle>,
): Promise<Client<Run>> {
  const { retryS, onNotice = (sentence) => void process.stderr.write(`${plain(sentence)}\n`) } = options;
  const client = openClient({ ...(await loginOf(options)), retryS, onNotice }, bundle);
  await client.account();
  return client;
}

async function loginOf({ url, token, invitation }: ConnectOptions): Promise<Login> {
  if (url !== undefined && token !== undefined && invitation === undefined) return { url: parseLink(url).url, token };
  if (url !== undefined || token !== undefined)
    throw new HelioError(
      'HELIO-1006',
      'The options of connect are incomplete or conflicting.',
      'Give both `url` and `token`, or only `invitation`, or none of them.',
    );
  if (invitation !== undefined) return acceptInvitation(invitation, `a program on ${hostname()}`.slice(0, 100));
  const saved = savedLogin(process.env);
  if (saved === undefined) throw notLoggedIn();
  return saved;
}
