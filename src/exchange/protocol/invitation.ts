import { z } from 'zod';
import { HelioError } from '../../util/errors.ts';
import { base64url, fromBase64, type Identity, isSignedBy } from './identity.ts';

/** An invitation to a run, signed by its host, with a role, an expiry time and a use limit. */
const invitationSchema = z.object({
  run: z.string().regex(/^[A-Za-z0-9._-]{1,80}$/),
  role: z.literal('island'),
  /** The invitation's ID, unique within the run. */
  id: z.string().regex(/^[A-Za-z0-9_-]{1,32}$/),
  /** When the invitation expires, as Unix time in seconds. */
  expiresAt: z.int().min(0),
  /** Number of islands that may join with it. Reconnects do not count. */
  uses: z.int().min(1).max(1_000_000),
});
export type Invitation = z.output<typeof invitationSchema>;

export const MAX_INVITATION_CHARS = 1_024;

/** BASE64URL(JSON).SIGNATURE */
export async function signInvitation(invitation: Invitation, host: Identity): Promise<string> {
  const body = base64url(new TextEncoder().encode(JSON.stringify(invitation)));
  return `${body}.${await host.sign(signedText(body))}`;
}

/** @throws HelioError HELIO-4003 unless the invitation is signed, for this run, and valid at `nowS` (Unix time) */
export async function readInvitation(text: string, hostKey: string, run: string, nowS: number): Promise<Invitation> {
  const [body, signature, ...rest] = text.split('.');
  if (body === undefined || signature === undefined || rest.length > 0 || text.length > MAX_INVITATION_CHARS)
    throw refused('The invitation is incomplete.', 'Copy the entire invitation that the host sent.');
  if (!(await isSignedBy(hostKey, signedText(body), signature)))
    throw refused("The invitation was not signed by this run's host.", 'Ask the host for an invitation to this run.');
  const invitation = parse(body);
  if (invitation === undefined) throw refused('The invitation cannot be read.', 'Ask the host for another.');
  if (invitation.run !== run)
    throw refused(
      `The invitation is for run ${invitation.run}, but this is run ${run}.`,
      'Ask the host for an invitation to this run.',
    );
  if (invitation.expiresAt <= nowS) {
    const when = `${new Date(1000 * invitation.expiresAt).toISOString().slice(0, 16).replace('T', ' ')} UTC`;
    throw refused(`The invitation expired at ${when}.`, 'Ask the host for another: `heliotrope invite`.');
  }
  return invitation;
}

/** Parses an invitation without verifying its signature; undefined if it is malformed. */
export const claimedInvitation = (text: string): Invitation | undefined => parse(text.split('.')[0] ?? '');

/** The run that an invitation names, unverified. */
export const runInvitedTo = (text: string): string | undefined => claimedInvitation(text)?.run;

const signedText = (body: string): string => `heliotrope invitation\n${body}`;

function parse(body: string): Invitation | undefined {
  try {
    return invitationSchema.safeParse(JSON.parse(new TextDecoder().decode(fromBase64(body)))).data;
  } catch {
    return undefined;
  }
}

export const revokedInvitation = (): HelioError =>
  refused('The host has revoked this invitation.', 'Ask the host for a new one.');

const refused = (what: string, remedy: string): HelioError => new HelioError('HELIO-4003', what, remedy);

/** The contents of an invitation link: the run's addresses and the credentials to join it. */
export interface InvitationLink {
  /** HOST:PORT of the coordinator: the primary address, then alternatives. */
  readonly addresses: readonly string[];
  /** The run's folder name on the host; undefined selects the host's only run. */
  readonly run?: string | undefined;
  readonly secure: boolean;
  /** SHA-256 of the coordinator's TLS certificate in hex, to pin a self-signed certificate. */
  readonly fingerprint: string | undefined;
  /** The invitation token; null if the island must ask the host's operator for approval. */
  readonly invitation: string | null;
  /** The coordinator's own addresses if `addresses` is a relay's. Islands fall back to them if the relay fails. */
  readonly beyond?: Pick<InvitationLink, 'addresses' | 'secure' | 'fingerprint'> | undefined;
}

const PATH = /^\/join(?:\/([A-Za-z0-9][A-Za-z0-9._-]{0,95}))?$/;
/** Placeholder for a link without an invitation. */
const NONE = 'none';
/** A body followed by a 64-byte Ed25519 signature. */
const INVITATION_PATTERN = /^[A-Za-z0-9_-]+\.[A-Za-z0-9_-]{86}$/;

/**
 * Formats a link that also opens in a browser. Secrets go in the URL fragment, which is never sent to a server. The
 * invitation comes last, so that a truncated link is detected before connecting.
 */
export function writeLink({ addresses, run, secure, fingerprint, invitation, beyond }: InvitationLink): string {
  const secrets = new URLSearchParams();
  for (const address of addresses.slice(1)) secrets.append('at', address);
  if (fingerprint !== undefined) secrets.set('fingerprint', fingerprint);
  for (const address of beyond?.addresses ?? [])
    secrets.append('beyond', `${beyond!.secure ? 'https' : 'http'}://${address}`);
  if (beyond?.fingerprint !== undefined) secrets.set('beyond-fingerprint', beyond.fingerprint);
  if (invitation !== null || secrets.size > 0) secrets.set('invitation', invitation ?? NONE);
  const fragment = secrets.size === 0 ? '' : `#${secrets}`;
  return `${secure ? 'https' : 'http'}://${addresses[0]}/join${run === undefined ? '' : `/${run}`}${fragment}`;
}

/** @throws HelioError HELIO-1006 if the text is not a complete invitation link */
export function readLink(text: string): InvitationLink {
  const url = URL.canParse(text) ? new URL(text) : undefined;
  const secrets = new URLSearchParams(url?.hash.slice(1) ?? '');
  const encoded = secrets.get('invitation');
  const invitation = encoded === NONE ? null : encoded;
  const fingerprint = secrets.get('fingerprint') ?? undefined;
  const beyond = beyondOf(secrets);
  const match = PATH.exec(url?.pathname ?? '');
  const isLink = url !== undefined && match !== null && (url.protocol === 'http:' || url.protocol === 'https:');
  const isComplete =
    (secrets.size === 0 || secrets.has('invitation')) &&
    (fingerprint === undefined || FINGERPRINT.test(fingerprint)) &&
    beyond !== null &&
    (invitation === null || INVITATION_PATTERN.test(invitation));
  if (isLink && !isComplete && secrets.has('worker'))
    throw new HelioError(
      'HELIO-1006',
      'This link is for a merge worker, and does not invite an island.',
      'Start a worker with `heliotrope worker LINK`, or print an invitation: `heliotrope invite RUN`.',
    );
  if (!isLink || !isComplete) {
    // Redact the part of the URL after `#`: it grants access and must not reach logs. Mail programs may encode the `#`.
    const shown = text.replace(/(?:#|%23|[?&]?invitation(?:=|%3D)).*/is, '#…').slice(0, 200);
    throw new HelioError(
      'HELIO-1006',
      isLink
        ? `The invitation to ${shown} is incomplete.`
        : `${shown.trim() === '' ? 'An empty string' : shown} is not an invitation link.`,
      'Copy the entire link, in quotes, from the output of `heliotrope serve` or `heliotrope invite`: https://HOST:PORT/join/RUN#fingerprint=…&invitation=…',
    );
  }
  // `URL` omits default ports.
  const port = url.port === '' ? (url.protocol === 'https:' ? '443' : '80') : url.port;
  const addresses = [`${url.hostname}:${port}`, ...secrets.getAll('at')];
  return { addresses, run: match[1], secure: url.protocol === 'https:', fingerprint, invitation, beyond };
}

const FINGERPRINT = /^[0-9a-f]{64}$/;
const ORIGIN = /^(https?):\/\/([^/?#@\s]+:\d{1,5})$/;

/** Parses the fallback addresses of a relay link; null if they are malformed. */
function beyondOf(secrets: URLSearchParams): InvitationLink['beyond'] | null {
  const all = secrets.getAll('beyond').map((origin) => ORIGIN.exec(origin));
  const fingerprint = secrets.get('beyond-fingerprint') ?? undefined;
  const [first] = all;
  if (first === undefined) return fingerprint === undefined ? undefined : null;
  const isComplete = all.every((each) => each?.[1] === first?.[1]);
  if (!isComplete || (fingerprint !== undefined && !FINGERPRINT.test(fingerprint))) return null;
  return { addresses: all.map((each) => each![2]!), secure: first![1] === 'https', fingerprint };
}
