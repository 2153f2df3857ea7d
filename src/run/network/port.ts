import { X509Certificate } from 'node:crypto';
import { createServer } from 'node:net';
import { hostname } from 'node:os';
import { isLoopback } from '../../net/address.ts';
import { type Answer, Listener, type ListenerOptions } from '../../net/listener.ts';
import { explainSystemError } from '../../util/errors.ts';
import { membersWriter, readMembers } from '../folder/members-file.ts';
import { addressesOf, type Served } from './addresses.ts';
import { watchCertificate } from './certificate-watch.ts';
import { type Tls, type TlsOptions, tlsOf } from './tls.ts';

export interface PortOptions {
  readonly host: string;
  readonly port: number;
  /** Addresses for invitations, where they are not those that it listens on. */
  readonly announced: readonly string[];
  /** Origins of web pages that may talk to this host. */
  readonly origins: readonly string[];
  readonly tls: TlsOptions;
  /** Where its certificate is, and from where islands were let in. */
  readonly folder: string;
  readonly say: (sentence: string) => void;
  readonly onFault: (error: unknown, place: string) => void;
  /** Answers what is for no coordinator. */
  readonly front: Answer;
  readonly absent: NonNullable<ListenerOptions['absent']>;
  readonly ofAll?: ListenerOptions['ofAll'];
  readonly handedOn?: ListenerOptions['handedOn'];
  readonly elsewhere?: ListenerOptions['elsewhere'];
  /** Addresses of each other host that has the same runs: they are in each invitation. */
  readonly others?: (() => readonly (readonly string[])[]) | undefined;
}

/** Most addresses in a link. */
const MOST_ADDRESSES = 8;

/** Where a host is reached: its runs share one port, one certificate, and one limit on strangers. */
export class HostPort {
  readonly listener: Listener;
  readonly #options: PortOptions;
  readonly #tls: Tls | undefined;
  readonly #forget: (() => void) | undefined;
  #shown: string | undefined;

  private constructor(options: PortOptions, tls: Tls | undefined, listener: Listener) {
    this.#options = options;
    this.#tls = tls;
    this.listener = listener;
    this.#shown = tls?.cert;
    const { tlsCert, tlsKey } = options.tls;
    if (tls !== undefined && tlsCert !== undefined && tlsKey !== undefined)
      this.#forget = watchCertificate({ cert: tlsCert, key: tlsKey }, tls, {
        use: (pair) => {
          this.#shown = pair.cert;
          listener.useCertificate(pair);
        },
        say: options.say,
      });
  }

  /** @throws HelioError HELIO-4001 when the port is in use */
  static async open(options: PortOptions): Promise<HostPort> {
    const { host, port, folder, say, origins, onFault, front, absent, ofAll, handedOn, elsewhere } = options;
    const tls = await tlsOf(options.tls, folder);
    const listener = await Listener.start({
      host,
      port,
      tls,
      known: { hosts: namesOf(options), origins },
      members: readMembers(folder),
      onMembers: membersWriter(folder, say),
      nowMs: () => performance.now(),
      onFault,
      front,
      absent,
      ofAll,
      handedOn,
      elsewhere,
    });
    return new HostPort(options, tls, listener);
  }

  get isSecure(): boolean {
    return this.#tls !== undefined;
  }

  /** Whether all islands are on this machine: then nothing goes over a network. */
  get isLocal(): boolean {
    return isLoopback(this.#options.host) && this.#options.announced.length === 0;
  }

  /** Whether invitations name another address. A proxy on this machine may then make remote clients look local. */
  get isAnnounced(): boolean {
    return this.#options.announced.length > 0;
  }

  /** Whether others on this network may reach it. */
  get isOnNetwork(): boolean {
    return !isLoopback(this.#options.host);
  }

  /** Where other hosts reach this one, whatever is announced, and the SHA-256 of the certificate that they see there. */
  get place(): { readonly addresses: readonly string[]; readonly fingerprint: string | null } {
    const shown = this.#shown === undefined ? null : new X509Certificate(this.#shown).fingerprint256;
    return {
      addresses: addressesOf(this.#options.host, this.listener.port, []),
      fingerprint: shown?.replaceAll(':', '').toLowerCase() ?? null,
    };
  }

  /** The address of a run. @param name of its folder */
  served(run: string, name: string): Served {
    const { host, announced, others } = this.#options;
    const { port } = this.listener;
    // What is announced is all that is meant.
    const more = announced.length > 0 ? [] : (others?.() ?? []);
    const addresses = inTurns([addressesOf(host, port, announced), ...more]);
    const fingerprint = this.#tls?.fingerprint;
    return {
      run,
      name,
      addresses: [...new Set(addresses)].slice(0, MOST_ADDRESSES),
      fingerprint: fingerprint ?? null,
      secure: this.isSecure,
      certificate: fingerprint === undefined ? null : this.#tls!.cert,
      listens: { host, port },
    };
  }

  /** Where a browser finds it: on this machine wherever it can be. */
  get page(): string {
    const { host, announced } = this.#options;
    const isHere = ['0.0.0.0', '::'].includes(host) || isLoopback(host);
    const [first] = addressesOf(isHere ? 'localhost' : host, this.listener.port, isHere ? [] : announced);
    return `${this.isSecure ? 'https' : 'http'}://${first}`;
  }

  async close(): Promise<void> {
    this.#forget?.();
    await this.listener.close();
  }
}

/** The first of each, then the second ones, and so on: where there is no room for all, every host is among them, however many interfaces one has. */
const inTurns = (hosts: readonly (readonly string[])[]): readonly string[] =>
  Array.from({ length: Math.max(...hosts.map(({ length }) => length)) }, (_, i) =>
    hosts.flatMap((addresses) => addresses.slice(i, i + 1)),
  ).flat();

/** Names that people reach this host by: those that are announced, what it listens on, and this machine's own. */
export function namesOf({ host, announced }: Pick<PortOptions, 'host' | 'announced'>): readonly string[] {
  const named = announced.map((address) => address.replace(/:\d+$/, ''));
  const own = hostname().toLowerCase();
  return [...named, host, own, `${own.replace(/\.local$/, '')}.local`].map((name) => name.toLowerCase());
}

/** Before anything is made or moved aside. @throws HelioError HELIO-4001 when the port is in use */
export async function requireFreePort({ host, port }: Pick<PortOptions, 'host' | 'port'>): Promise<void> {
  if (port === 0) return;
  // A connection that is reset in this moment must not end this process.
  const probe = createServer((socket) => socket.on('error', () => {}).destroy());
  await new Promise<void>((resolve, reject) => {
    probe.once('error', (error) => reject(explainSystemError(error, `listen on ${host}:${port}`)));
    probe.listen(port, host, () => probe.close(() => resolve()));
  });
}
