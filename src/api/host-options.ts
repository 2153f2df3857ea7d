import { siteFolder } from '../island/node/storage/state-folder.ts';
import { isLoopback } from '../net/address.ts';
import { LinkTurns } from '../net/bandwidth-limiter.ts';
import type { Served } from '../run/network/addresses.ts';
import type { TlsOptions } from '../run/network/tls.ts';

/** What `serve` is told of the stores that hosts share. */
export interface SharedStores {
  readonly store?: string;
  readonly blobs?: string;
  readonly mostRuns?: number;
  readonly reachedAt?: readonly string[];
}

export interface ServeOptions extends TlsOptions, SharedStores {
  readonly islands?: number;
  readonly resume?: string;
  readonly continue?: boolean;
  readonly standby?: boolean;
  readonly log?: 'json';
  readonly host?: string;
  readonly port?: number;
  readonly announce?: readonly string[];
  readonly allowOrigin?: readonly string[];
  readonly dataRoot?: readonly string[];
  readonly withMarket?: boolean;
  readonly lan: boolean;
  readonly wait: number;
  readonly lease: number;
  /** Seconds. */
  readonly linger?: number;
  readonly storePatience: number;
  /** bit/s. */
  readonly maxUp?: number;
  readonly jsonl?: boolean;
  readonly parent?: boolean;
}

/** What a host of one run and one of many are told alike. */
export const hostOptions = (
  options: ServeOptions,
  { host, port, ...at }: Place,
  { runs, environment }: { readonly runs: string; readonly environment: NodeJS.ProcessEnv },
) => ({
  runs,
  home: siteFolder(environment),
  host,
  port,
  announced: options.announce ?? [],
  origins: options.allowOrigin ?? [],
  lan: options.lan,
  tls: { ...options, tls: tlsChoice({ host, ...at }) },
  gatherS: options.wait,
  leaseS: options.lease,
  storePatienceS: options.storePatience,
  up: cappedAt(options.maxUp),
  store: options.store,
  blobs: options.blobs,
});

function cappedAt(bitsPerS: number | undefined): LinkTurns | undefined {
  if (bitsPerS === undefined) return undefined;
  const turns = new LinkTurns();
  turns.share.bitsPerS = bitsPerS;
  return turns;
}

interface Place {
  readonly host: string;
  readonly port: number;
  readonly tls?: string | undefined;
  readonly tlsCert?: string | undefined;
}

/** Where to listen, and whether encrypted: as it is told, or where a run that goes on was before, as its islands look for it there. */
export function placeOf(
  { host, port, tls, tlsCert }: Pick<ServeOptions, 'host' | 'port' | 'tls' | 'tlsCert'>,
  before: Pick<Served, 'listens' | 'secure'> | undefined,
): Place {
  const asBefore = before !== undefined && host === undefined && tls === undefined && tlsCert === undefined;
  return {
    host: host ?? before?.listens.host ?? '127.0.0.1',
    port: port ?? before?.listens.port ?? 7_420,
    tls: asBefore ? (before.secure ? 'self-signed' : 'none') : tls,
    tlsCert,
  };
}

/** Beyond loopback, connections are encrypted unless the host says otherwise: a proxy may do it. */
export function tlsChoice({ tls, tlsCert, host }: Omit<Place, 'port'>): 'self-signed' | undefined {
  if (tls === 'none' || tlsCert !== undefined) return undefined;
  return tls === 'self-signed' || !isLoopback(host) ? 'self-signed' : undefined;
}
