import { randomBytes } from 'node:crypto';
import { networkInterfaces } from 'node:os';
import path from 'node:path';
import { z } from 'zod';
import { defaultInvitation, idPrefixIn } from '../../coordinator/run-folder/invitations-file.ts';
import { isLoopback } from '../../exchange/net/address.ts';
import type { Identity } from '../../exchange/protocol/identity.ts';
import { type Invitation, signInvitation, writeLink } from '../../exchange/protocol/invitation.ts';
import { HelioError } from '../../util/errors.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { readRecord, withFields } from '../../util/json-file.ts';

/** The address of a served run, which `invite` reads from the run's folder. */
export interface Served {
  readonly run: string;
  /** The run's folder name, used in URL paths. Absent for earlier versions, which served a single run. */
  readonly name?: string;
  readonly addresses: readonly string[];
  readonly fingerprint: string | null;
  /** Whether the listener uses TLS. */
  readonly secure: boolean;
  /** Set if a reverse proxy terminates TLS at `addresses`. */
  readonly isBehindTlsProxy?: true;
  /** The self-signed TLS certificate in PEM, if there is one. */
  readonly certificate?: string | null;
  /** With `--tls-cert`: a file with the certificate in use, which follows renewals. */
  readonly certificateFile?: string | undefined;
  /** The origin for browsers, if they would refuse the certificate or the cookie at the local address. */
  readonly page?: string | undefined;
  /** The local listening address. */
  readonly listens: { readonly host: string; readonly port: number };
}

/** Whether clients reach `addresses` with TLS. */
export const hasSecureLinks = ({ secure, isBehindTlsProxy }: Served): boolean => secure || isBehindTlsProxy === true;

const fileIn = (folder: string): string => path.join(folder, 'served.json');

export const writeServed = (folder: string, served: Served): void =>
  writeFileAtomic(fileIn(folder), `${JSON.stringify(served, null, 2)}\n`);

export const listensSchema = z.object({ host: z.string(), port: z.int() });
const servedSchema = withFields<Served>(
  z.object({ run: z.string(), addresses: z.array(z.string()), secure: z.boolean(), listens: listensSchema }),
);

export const SERVE_AGAIN = 'Restore it from a backup, or delete it and serve again with the earlier --host and --port.';

/** Undefined if the run was never served. @throws DamagedFileError, because invitations name the stored address */
export const lastServed = (folder: string): Served | undefined => readRecord(fileIn(folder), servedSchema, SERVE_AGAIN);

/** A warning if a TLS change has invalidated existing invitations, or undefined if they still work. */
export function invalidatedLinksNotice(before: Served | undefined, now: Served, name: string): string | undefined {
  if (before === undefined) return undefined;
  const remedy = `existing invitations no longer work. Send new invitations: \`heliotrope invite ${name}\`.`;
  if (hasSecureLinks(before) !== hasSecureLinks(now))
    return hasSecureLinks(now)
      ? `The coordinator now uses TLS: ${remedy}`
      : `The coordinator no longer uses TLS: ${remedy}`;
  if (before.fingerprint !== now.fingerprint) return `The certificate has changed: ${remedy}`;
  return undefined;
}

/** @throws HelioError HELIO-1005 when the run was never served */
export function readServed(folder: string): Served {
  const served = lastServed(folder);
  if (served !== undefined) return served;
  throw new HelioError(
    'HELIO-1005',
    `The run in ${folder} has not been served yet, so there is no address for an invitation.`,
    'Start it first: `heliotrope serve`.',
  );
}

/** Whether all addresses are loopback, so that the run's links work only on this machine. */
export const isLoopbackOnly = ({ addresses }: Pick<Served, 'addresses'>): boolean =>
  addresses.every((address) => isLoopback(address.replace(/:\d+$/, '').replace(/^\[|\]$/g, '')));

/** A random invitation ID, used for revocation. A restored run accepts only IDs that were made for its `folder`. */
export const newInvitationId = (folder?: string): string =>
  (folder === undefined ? '' : idPrefixIn(folder)) + randomBytes(9).toString('base64url');

/** Creates a link that contains a signed invitation and the host's addresses. */
export async function inviteTo(
  served: Served,
  host: Identity,
  { id, uses, expiresAt }: Pick<Invitation, 'id' | 'uses' | 'expiresAt'>,
): Promise<string> {
  const { run, name, addresses, fingerprint } = served;
  const secure = hasSecureLinks(served);
  const invitation = await signInvitation({ run, role: 'island', id, expiresAt, uses }, host);
  return writeLink({ addresses, run: name, secure, fingerprint: fingerprint ?? undefined, invitation });
}

/** Saves the run's address for `heliotrope invite`. @returns the link that `serve` prints */
export async function defaultInvitationLink(
  folder: string,
  served: Served,
  host: Identity,
  revoked: Readonly<Record<string, true>> = {},
): Promise<string> {
  writeServed(folder, served);
  const newId = (): string => newInvitationId(folder);
  return inviteTo(served, host, defaultInvitation(folder, revoked, newId, Date.now() / 1000));
}

/** The addresses at which clients reach a listener. A wildcard `host` expands to all of this machine's interfaces. */
export function addressesOf(host: string, port: number, announced: readonly string[]): readonly string[] {
  if (announced.length > 0) return announced.map((address) => (/:\d+$/.test(address) ? address : `${address}:${port}`));
  return hostsOf(host).map((each) => `${each.includes(':') ? `[${each}]` : each}:${port}`);
}

/** Advice for a listener on all IPv4 interfaces of a machine that has only IPv6 addresses; otherwise undefined. */
export function addressFamilyNotice(host: string, interfaces = networkInterfaces()): string | undefined {
  const isReachable = (wildcard: string): boolean => hostsOf(wildcard, interfaces)[0] !== 'localhost';
  if (host !== '0.0.0.0' || isReachable(host) || !isReachable('::')) return undefined;
  return 'this machine has only IPv6 addresses, so other machines cannot reach --host 0.0.0.0: use --host ::';
}

/** The reachable host names or IP addresses of a listener, without the port. */
export function hostsOf(host: string, interfaces = networkInterfaces()): readonly string[] {
  if (host !== '0.0.0.0' && host !== '::') return [host];
  const own = Object.values(interfaces)
    .flatMap((list) => list ?? [])
    .filter(({ internal, family }) => !internal && (family === 'IPv4' || host === '::'))
    // A link-local address is of no use to others.
    .filter(({ address }) => !address.startsWith('fe80:'))
    .map(({ address }) => address);
  return own.length > 0 ? own : ['localhost'];
}
