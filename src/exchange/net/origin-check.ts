import type { IncomingHttpHeaders } from 'node:http';
import { isIP } from 'node:net';

/**
 * Protects against cross-site requests. A page from another origin can open a WebSocket to any address that its visitor
 * can reach, or point its own name there (DNS rebinding). So `Origin` must be this host or an allowed one, and `Host`
 * must be a known name.
 */
export interface KnownNames {
  /** This host's names, besides IP addresses and localhost. */
  readonly hosts: readonly string[];
  /** Allowed origins, besides this host's own. */
  readonly origins: readonly string[];
}

export type OriginRefusal = 'host' | 'origin';

/** @returns the header that fails the check, or undefined */
export function checkOrigin({ host, origin }: IncomingHttpHeaders, known: KnownNames): OriginRefusal | undefined {
  const name = nameIn(host);
  if (name === undefined || !isKnown(name, known.hosts)) return 'host';
  if (origin === undefined || known.origins.includes(origin)) return undefined;
  return URL.canParse(origin) && new URL(origin).host === host?.toLowerCase() ? undefined : 'origin';
}

/** The name in HOST:PORT, without brackets. */
function nameIn(host: string | undefined): string | undefined {
  const [, bracketed, plain] = /^(?:\[([0-9a-fA-F:.]+)\]|([A-Za-z0-9._-]{1,253}))(?::\d{1,5})?$/.exec(host ?? '') ?? [];
  return (bracketed ?? plain)?.toLowerCase();
}

const isKnown = (name: string, hosts: readonly string[]): boolean =>
  isIP(name) !== 0 || name === 'localhost' || name.endsWith('.localhost') || hosts.includes(name);
