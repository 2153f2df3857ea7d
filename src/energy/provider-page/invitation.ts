/** Reads what an owner has pasted on the page, and tries it on the server, so that the page can explain a refusal. */

import { isLoopback } from '../../exchange/net/address.ts';
import { networkRemedy, UNKNOWN_AUTHORITY } from '../../exchange/net/http-client.ts';
import { machineCodeIn } from '../../market/agents/machine-link.ts';
import type { MarketClient } from '../../market/agents/market-client.ts';
import { orUndefined } from '../../util/attempt.ts';
import { HelioError } from '../../util/errors.ts';
import { openHomeMarket } from './home-market.ts';

/** These links end in a secret of fixed length, so they can be found in a text from which all spaces are removed. */
const MACHINE_LINK = /https?:\/\/[^/#]+\/?#(?:fingerprint=[0-9a-f]{64}&)?machine=[\w-]{32}/gi;
const RUN_LINK = /https?:\/\/[^/#]+\/join(?:\/[\w.-]+)?#[\w.%=&-]*?invitation=[\w-]+\.[\w-]{86}/gi;
const ANY_LINK = /https?:\/\/[^\s'"<>`‘’“”„«»]*[^\s'"<>`‘’“”„«».,;)]/i;
const COMPLETE_LINK = /^[^#]*(?:#(?:fingerprint=[0-9a-f]{64})?(?:&?machine=[\w-]{32})?)?$/i;

const PASTE_AGAIN = 'Copy the whole link from the message that you received, and paste it again.';
const ASK_AGAIN = 'Ask the person who invited you for a new invitation.';

/**
 * Finds the link in a sentence or a command, also after a mail program has wrapped or escaped it.
 * @throws HelioError HELIO-1006 if there is none, or there are different ones
 */
export function linkIn(text: string): string {
  const compact = text.replace(/[\s\p{Cf}\\>]/gu, '').replaceAll('&amp;', '&');
  const unescaped = compact.replace(/%[0-9a-f]{2}/gi, (code) => orUndefined(() => decodeURIComponent(code)) ?? code);
  const invitations = [...(unescaped.match(MACHINE_LINK) ?? []), ...(compact.match(RUN_LINK) ?? [])];
  // The first may be an old one that was still in the field, or that of another computer, which it would use up.
  if (new Set(invitations.map((each) => each.slice(each.lastIndexOf('=')))).size > 1)
    throw new HelioError(
      'HELIO-1006',
      'This text contains more than one invitation.',
      'Empty the field, and paste only the link for this computer.',
    );
  const link = invitations[0] ?? ANY_LINK.exec(text)?.[0] ?? '';
  if (!URL.canParse(link))
    throw new HelioError('HELIO-1006', 'This is not an invitation, which starts with https://.', PASTE_AGAIN);
  // A server's address is enough to offer a machine, so the code of a person's sign-in link is dropped.
  // A tenant's link must not approve a machine, which could then read other tenants' data.
  return link.replace(/#open=[^&]*&/, '#').replace(/\/?#open=.*/, '');
}

export const isRunLink = (link: string): boolean => /^\/join(?:\/|$)/.test(new URL(link).pathname);

/**
 * Connects to the market of `link` with this home's key, and redeems the link's invitation if it has one.
 * @throws HelioError in words for an owner without a terminal
 */
export async function enrollHome(link: string, folder: string): Promise<MarketClient> {
  if (!COMPLETE_LINK.test(link)) throw new HelioError('HELIO-1006', 'This invitation is incomplete.', PASTE_AGAIN);
  const code = machineCodeIn(link);
  try {
    const client = await openHomeMarket(link, folder);
    if (typeof client.about.key !== 'string') throw notAServer(link);
    if (code !== undefined) await client.send({ kind: 'enroll', code });
    return client;
  } catch (error) {
    throw error instanceof HelioError ? explained(error, link) : error;
  }
}

const notAServer = (link: string): HelioError =>
  new HelioError(
    'HELIO-1006',
    `This link to ${new URL(link).host} is not an invitation of a community.`,
    'Paste the link that your community sent you for this computer.',
  );

function explained(error: HelioError, link: string): HelioError {
  const { host, hostname } = new URL(link);
  const cause = (error.cause ?? {}) as NodeJS.ErrnoException;
  switch (error.code) {
    case 'HELIO-4002': {
      if (UNKNOWN_AUTHORITY.has(cause.code ?? ''))
        return new HelioError(error.code, `This link does not prove the identity of ${host}.`, PASTE_AGAIN);
      const usual = isLoopback(hostname)
        ? 'This link works only on the computer that runs the server. Tell the person who invited you.'
        : 'Check the link and this computer’s internet connection, and try again in a few minutes. If that does not help, tell the person who invited you.';
      return new HelioError(error.code, `The server at ${host} does not answer.`, networkRemedy(cause) ?? usual);
    }
    case 'HELIO-4003':
      return new HelioError(
        error.code,
        `The server at ${host} is not the one that made this invitation.`,
        'If your network has a sign-in page, sign in there first. Otherwise, ask for a new invitation.',
      );
    case 'HELIO-7002':
      return new HelioError(error.code, error.what, ASK_AGAIN);
    case 'HELIO-1005':
    case 'HELIO-1006':
    case 'HELIO-1007':
      return notAServer(link);
    default:
      return error;
  }
}
