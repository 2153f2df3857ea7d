import { isLoopback } from '../exchange/net/address.ts';
import { BandwidthLimiter } from '../exchange/net/bandwidth-limiter.ts';
import type { Served } from '../host/listener/addresses.ts';
import type { TlsOptions } from '../host/listener/tls.ts';
import { siteFolder } from '../util/state-folder.ts';

/** Options of `serve` for the stores that several hosts share. */
export interface SharedStores {
  readonly store?: string;
  readonly blobs?: string;
  readonly maxRuns?: number;
  readonly peerAddress?: readonly string[];
}

export interface ServeOptions extends TlsOptions, SharedStores {
  readonly islands?: number;
  readonly mergeWorkers?: number;
  readonly resume?: string;
  readonly continue?: boolean;
  readonly standby?: boolean;
  readonly log?: 'json';
  readonly host?: string;
  readonly port?: number;
  readonly announce?: readonly string[];
  readonly trustProxy?: readonly string[];
  readonly allowOrigin?: readonly string[];
  readonly dataRoot?: readonly string[];
  readonly withMarket?: boolean;
  /** The market on which submitted runs rent islands. */
  readonly market?: string;
  readonly lan: boolean;
  /** Seconds without any island after which a run fails. Default: it waits, unless `train` started its islands. */
  readonly idleTimeout?: number | undefined;
  readonly heartbeatTimeout: number;
  /** Seconds for which the host keeps serving the result and the dashboard after the run ends. */
  readonly linger?: number;
  readonly storeTimeout: number;
  /** The host's upload bandwidth limit in bit/s. */
  readonly maxUp?: number;
  readonly jsonl?: boolean;
  readonly exitOnStdinClose?: boolean;
  /** Set by `train`, which starts all islands on this machine. */
  readonly localIslands?: boolean;
}

/** How long a run that has some of its islands waits for the others. */
const GATHER_S = 3_600;

/** Converts the options of `serve` to those that single-run and multi-run hosts have in common. */
export const hostOptions = (
  options: ServeOptions,
  { host, port, ...at }: ListenAddress,
  { runs, environment }: { readonly runs: string; readonly environment: NodeJS.ProcessEnv },
) => ({
  runs,
  home: siteFolder(environment),
  host,
  port,
  announced: options.announce ?? [],
  proxies: options.trustProxy,
  origins: options.allowOrigin ?? [],
  lan: options.lan,
  hasLocalIslands: options.localIslands,
  tls: { ...options, tls: tlsChoice({ host, ...at }) },
  gatherS: options.idleTimeout ?? GATHER_S,
  waitsForIslands: options.idleTimeout === undefined && options.localIslands !== true,
  leaseS: options.heartbeatTimeout,
  storePatienceS: options.storeTimeout,
  up: bandwidthLimiter(options.maxUp),
  store: options.store,
  blobs: options.blobs,
});

function bandwidthLimiter(bitsPerS: number | undefined): BandwidthLimiter | undefined {
  if (bitsPerS === undefined) return undefined;
  const limiter = new BandwidthLimiter();
  limiter.share.bitsPerS = bitsPerS;
  return limiter;
}

interface ListenAddress {
  readonly host: string;
  readonly port: number;
  readonly tls?: string | undefined;
  readonly tlsCert?: string | undefined;
}

/** The listen address and TLS mode. A resumed run defaults to its previous ones, where its islands reconnect. */
export function listenAddress(
  { host, port, tls, tlsCert }: Pick<ServeOptions, 'host' | 'port' | 'tls' | 'tlsCert'>,
  before: Pick<Served, 'listens' | 'secure'> | undefined,
): ListenAddress {
  const asBefore = before !== undefined && host === undefined && tls === undefined && tlsCert === undefined;
  return {
    host: host ?? before?.listens.host ?? '127.0.0.1',
    port: port ?? before?.listens.port ?? 7_420,
    tls: asBefore ? (before.secure ? 'self-signed' : 'none') : tls,
    tlsCert,
  };
}

/** TLS is on for every address except loopback, unless it is turned off for a proxy. */
export function tlsChoice({ tls, tlsCert, host }: Omit<ListenAddress, 'port'>): 'self-signed' | undefined {
  if (tls === 'none' || tlsCert !== undefined) return undefined;
  return tls === 'self-signed' || !isLoopback(host) ? 'self-signed' : undefined;
}
