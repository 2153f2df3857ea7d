import { X509Certificate } from 'node:crypto';
import { createServer } from 'node:net';
import { hostname } from 'node:os';
import { membersWriter, readMembers } from '../../coordinator/run-folder/members-file.ts';
import { isLoopback } from '../../exchange/net/address.ts';
import { Listener, type ListenerOptions, type RequestHandler } from '../../exchange/net/listener.ts';
import { TrustedProxies } from '../../exchange/net/reverse-proxy.ts';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { addressesOf, addressFamilyNotice, type Served } from './addresses.ts';
import { originOf, type PublicAddress, publicAddressOf } from './public-address.ts';
import {
  nameMismatchNotice,
  publishCertificate,
  publishedCertificateFile,
  readPair,
  type Tls,
  type TlsOptions,
  tlsOf,
} from './tls.ts';

/** Poll interval. Another program renews certificates every few weeks. */
const POLL_MS = 10_000;

interface Pair {
  readonly cert: string;
  readonly key: string;
}

/**
 * Polls the certificate files and switches to a renewed certificate. Invitations stay valid, because a CA signed both.
 * An unusable pair is ignored, and is reported only if it persists, because the certificate and key are not written
 * atomically.
 * @param inUse the current certificate and key
 * @returns a function that stops polling
 */
export function watchCertificate(
  files: { readonly cert: string; readonly key: string },
  inUse: Pair,
  handlers: { readonly use: (pair: Pair) => void; readonly say: (sentence: string) => void },
  everyMs = POLL_MS,
): () => void {
  let current = inUse;
  let [lastError, reported]: [string | undefined, string | undefined] = [undefined, undefined];
  const poll = (): void => {
    try {
      const pair = readPair(files.cert, files.key);
      [lastError, reported] = [undefined, undefined];
      if (pair.cert === current.cert && pair.key === current.key) return;
      handlers.use(pair);
      current = pair;
      handlers.say(`the certificate in ${files.cert} was renewed: new connections use it`);
    } catch (error) {
      const what = error instanceof HelioError ? error.what : String(error);
      if (lastError === what && reported !== what) {
        reported = what;
        handlers.say(`${what} The previous certificate stays in use.`);
      }
      lastError = what;
    }
  };
  const timer = setInterval(poll, everyMs);
  timer.unref();
  return () => clearInterval(timer);
}

export interface PortOptions {
  readonly host: string;
  readonly port: number;
  /** Addresses to put in invitations, if they differ from the listening address. */
  readonly announced: readonly string[];
  /** Addresses or networks of trusted reverse proxies. */
  readonly proxies?: readonly string[] | undefined;
  /** Origins of web pages that may access this host. */
  readonly origins: readonly string[];
  readonly tls: TlsOptions;
  /** Folder for the certificate and the addresses of admitted islands. */
  readonly folder: string;
  readonly say: (sentence: string) => void;
  readonly onFault: (error: unknown, place: string) => void;
  /** Handles requests that are not for a coordinator. */
  readonly front: RequestHandler;
  readonly absent: NonNullable<ListenerOptions['absent']>;
  readonly limits?: ListenerOptions['limits'];
  readonly ofAll?: ListenerOptions['ofAll'];
  readonly handedOn?: ListenerOptions['handedOn'];
  readonly elsewhere?: ListenerOptions['elsewhere'];
  /** The addresses of each other host in the cluster. Invitations include them. */
  readonly others?: (() => readonly (readonly string[])[]) | undefined;
}

const MAX_ADDRESSES = 8;

/** A host's listening port. All runs share the port, the certificate and the limits on unauthenticated connections. */
export class HostPort {
  readonly listener: Listener;
  readonly #options: PortOptions;
  readonly #tls: Tls | undefined;
  readonly #public: PublicAddress;
  readonly #stopWatching: (() => void) | undefined;
  #certificate: string | undefined;

  private constructor(options: PortOptions, tls: Tls | undefined, listener: Listener) {
    this.#options = options;
    this.#tls = tls;
    this.#public = publicAddressOf(options.announced, tls !== undefined);
    this.listener = listener;
    this.#certificate = tls?.cert;
    const { tlsCert, tlsKey } = options.tls;
    if (tls !== undefined && tlsCert !== undefined && tlsKey !== undefined)
      this.#stopWatching = watchCertificate({ cert: tlsCert, key: tlsKey }, tls, {
        use: (pair) => {
          publishCertificate(options.folder, pair.cert);
          this.#certificate = pair.cert;
          listener.useCertificate(pair);
        },
        say: options.say,
      });
  }

  /** @throws HelioError HELIO-4001 when the port is in use */
  static async open(options: PortOptions): Promise<HostPort> {
    const { host, port, folder, say, origins, onFault, front, absent, ofAll, handedOn, elsewhere } = options;
    const tls = await tlsOf(options.tls, folder);
    const proxies = [...publicAddressOf(options.announced, tls !== undefined).proxies, ...(options.proxies ?? [])];
    const notice = addressFamilyNotice(host);
    if (notice !== undefined) say(notice);
    const listener = await Listener.start({
      host,
      port,
      tls,
      known: { hosts: namesOf(options), origins },
      proxies: proxies.length === 0 ? undefined : new TrustedProxies(proxies),
      limits: options.limits,
      members: readMembers(folder, say),
      onMembers: membersWriter(folder, say),
      nowMs: () => performance.now(),
      onFault,
      front,
      absent,
      ofAll,
      handedOn,
      elsewhere,
    });
    const opened = new HostPort(options, tls, listener);
    if (options.tls.tlsCert === undefined) return opened;
    try {
      publishCertificate(folder, tls!.cert);
    } catch (error) {
      await opened.close();
      throw error;
    }
    const mismatch = opened.isLocal ? undefined : nameMismatchNotice(tls!.cert, opened.served('', '').addresses);
    if (mismatch !== undefined) say(mismatch);
    return opened;
  }

  get isSecure(): boolean {
    return this.#tls !== undefined;
  }

  /** Whether all islands are on this machine, so that no traffic crosses a network. */
  get isLocal(): boolean {
    return isLoopback(this.#options.host) && this.#options.announced.length === 0;
  }

  /** Whether invitations name another address. A proxy on this machine may then make remote clients look local. */
  get isAnnounced(): boolean {
    return this.#options.announced.length > 0;
  }

  /** Whether other machines on the network can reach the port. */
  get isOnNetwork(): boolean {
    return !isLoopback(this.#options.host);
  }

  /** The direct addresses for other hosts (ignoring `announced`), and the SHA-256 of the certificate there. */
  get place(): { readonly addresses: readonly string[]; readonly fingerprint: string | null } {
    const fingerprint256 =
      this.#certificate === undefined ? null : new X509Certificate(this.#certificate).fingerprint256;
    return {
      addresses: addressesOf(this.#options.host, this.listener.port, []),
      fingerprint: fingerprint256?.replaceAll(':', '').toLowerCase() ?? null,
    };
  }

  /** The address of a run. @param name the name of the run's folder */
  served(run: string, name: string): Served {
    const { host, others } = this.#options;
    const { addresses: announced, isBehindTlsProxy } = this.#public;
    const { port } = this.listener;
    // Announced addresses replace all others, including those of peers.
    const more = announced.length > 0 ? [] : (others?.() ?? []);
    const addresses = interleave([addressesOf(host, port, announced), ...more]);
    const fingerprint = this.#tls?.fingerprint;
    return {
      run,
      name,
      addresses: [...new Set(addresses)].slice(0, MAX_ADDRESSES),
      fingerprint: fingerprint ?? null,
      secure: this.isSecure,
      ...(isBehindTlsProxy ? { isBehindTlsProxy } : {}),
      certificate: fingerprint === undefined ? null : this.#tls!.cert,
      ...(this.#options.tls.tlsCert !== undefined && {
        certificateFile: publishedCertificateFile(this.#options.folder),
      }),
      ...(this.#hasPublicPage && { page: this.page }),
      listens: { host, port },
    };
  }

  get #hasPublicPage(): boolean {
    return this.#public.isBehindTlsProxy || (this.isAnnounced && this.#options.tls.tlsCert !== undefined);
  }

  /** The dashboard's base URL, on localhost unless the host has a certificate or a TLS proxy for its public name. */
  get page(): string {
    const { host } = this.#options;
    const { addresses: announced } = this.#public;
    if (this.#hasPublicPage) return originOf(addressesOf(host, this.listener.port, announced)[0]!, true);
    const isHere = ['0.0.0.0', '::'].includes(host) || isLoopback(host);
    const [first] = addressesOf(isHere ? 'localhost' : host, this.listener.port, isHere ? [] : announced);
    return `${this.isSecure ? 'https' : 'http'}://${first}`;
  }

  async close(): Promise<void> {
    this.#stopWatching?.();
    await this.listener.close();
  }
}

/** Interleaves the hosts' addresses, so that every host is included even if the list is truncated. */
const interleave = (hosts: readonly (readonly string[])[]): readonly string[] =>
  Array.from({ length: Math.max(...hosts.map(({ length }) => length)) }, (_, i) =>
    hosts.flatMap((addresses) => addresses.slice(i, i + 1)),
  ).flat();

/** The host names that requests may use: the announced ones, the listening address and this machine's name. */
export function namesOf({ host, announced }: Pick<PortOptions, 'host' | 'announced'>): readonly string[] {
  const named = publicAddressOf(announced, false).addresses.map((address) => address.replace(/:\d+$/, ''));
  const own = hostname().toLowerCase();
  return [...named, host, own, `${own.replace(/\.local$/, '')}.local`].map((name) => name.toLowerCase());
}

/** Checks the port before any folder is created or renamed. @throws HelioError HELIO-4001 if it is in use */
export async function requireFreePort({ host, port }: Pick<PortOptions, 'host' | 'port'>): Promise<void> {
  if (port === 0) return;
  // A connection that is reset during the probe must not crash the process.
  const probe = createServer((socket) => socket.on('error', () => {}).destroy());
  await new Promise<void>((resolve, reject) => {
    probe.once('error', (error) => reject(explainSystemError(error, `listen on ${host}:${port}`)));
    probe.listen(port, host, () => probe.close(() => resolve()));
  });
}
