import { isIP } from 'node:net';
import { hostname } from 'node:os';
import multicastDns, { type ResponsePacket } from 'multicast-dns';
import { z } from 'zod';

/** Runs are found on a local network by multicast DNS (RFC 6762, 6763): `_heliotrope._tcp`. */
const SERVICE = '_heliotrope._tcp.local';

/**
 * The TXT record of a run. Announcements can be forged, so none is trusted: host and island prove to each other that
 * they know the code, or the island asks the host for approval.
 */
const textSchema = z.object({
  run: z.string().regex(/^[A-Za-z0-9._-]{1,80}$/),
  codes: z.enum(['yes', 'no']),
  tls: z.enum(['yes', 'no']),
  fingerprint: z
    .string()
    .regex(/^[0-9a-f]{64}$/)
    .optional(),
});

export interface FoundRun {
  readonly run: string;
  readonly takesCodes: boolean;
  readonly secure: boolean;
  readonly fingerprint: string | undefined;
  /** The run's addresses, as HOST:PORT. */
  readonly addresses: readonly string[];
}

type Answer = NonNullable<ResponsePacket['answers']>[number];

export interface Announcement {
  readonly run: string;
  readonly port: number;
  /** The addresses on which the run listens; only these are announced. */
  readonly hosts: readonly string[];
  readonly secure: boolean;
  readonly fingerprint: string | null;
}

/** Limits on discovered runs, in total and per sender, and on addresses per run. */
const MAX_FOUND = 64;
const MAX_FOUND_OF_SENDER = 8;
const MAX_ADDRESSES = 8;
/** Queries are repeated, since packets may be lost. */
const ASK_EVERY_MS = 1_000;

/**
 * Announces a run now, again after a second (RFC 6762, section 8.3), and on every query. On a network without
 * multicast, this silently does nothing.
 *
 * @returns a function that withdraws the announcement
 */
export function announce(announcement: Announcement): () => Promise<void> {
  const records = recordsOf(announcement);
  const names = new Set(records.map(({ name }) => name.toLowerCase()));
  const mdns = multicastDns();
  const respond = (ttl: number, done?: () => void): void => mdns.respond(withTtl(records, ttl), done);
  mdns.on('error', () => {});
  mdns.on('warning', () => {});
  mdns.on('ready', () => respond(TTL_S));
  const again = setTimeout(() => respond(TTL_S), ASK_EVERY_MS).unref();
  mdns.on('query', ({ questions }) => {
    if ((questions ?? []).some(({ name }) => names.has(name.toLowerCase()))) respond(TTL_S);
  });
  return () =>
    new Promise((resolve) => {
      clearTimeout(again);
      respond(0, () => mdns.destroy(() => resolve()));
    });
}

/** The TTL that RFC 6762, section 10, recommends for host records. */
const TTL_S = 120;

const withTtl = (records: readonly Answer[], ttl: number): Answer[] => records.map((record) => ({ ...record, ttl }));

/** The PTR, SRV, TXT and address records of a run, for one packet. */
export function recordsOf({ run, port, secure, fingerprint, hosts }: Announcement): readonly Answer[] {
  const name = `${run.replaceAll('.', '-')}.${SERVICE}`;
  const target = `${hostname().replace(/\.local$/, '')}.local`;
  const fields = { run, codes: 'yes', tls: secure ? 'yes' : 'no', ...(fingerprint === null ? {} : { fingerprint }) };
  const text = Object.entries(fields).map(([key, value]) => Buffer.from(`${key}=${value}`));
  return [
    { type: 'PTR', name: SERVICE, data: name },
    { type: 'SRV', name, data: { port, target } },
    { type: 'TXT', name, data: text },
    ...hosts.flatMap((host): Answer[] => {
      const version = isIP(host);
      return version === 0 ? [] : [{ type: version === 6 ? 'AAAA' : 'A', name: target, data: host }];
    }),
  ];
}

/**
 * Searches for runs until the time is up or the signal aborts.
 *
 * @param onFound called for each run; several may share a name, of which at most one is genuine
 */
export function findRuns(
  seconds: number,
  onFound: (found: FoundRun) => void,
  signal: AbortSignal = new AbortController().signal,
): Promise<void> {
  return new Promise((resolve) => {
    const found = new Set<string>();
    const senders = new Map<string, number>();
    const mdns = multicastDns();
    const ask = (): void => mdns.query(SERVICE, 'PTR');
    const done = (): void => {
      signal.removeEventListener('abort', done);
      clearTimeout(timer);
      clearInterval(asking);
      mdns.destroy(() => resolve());
    };
    const timer = setTimeout(done, 1_000 * seconds);
    const asking = setInterval(ask, ASK_EVERY_MS);
    signal.addEventListener('abort', done);
    // A network without multicast is not an error; the search just finds nothing.
    mdns.on('error', () => {});
    mdns.on('warning', () => {});
    mdns.on('ready', ask);
    mdns.on('response', (packet, { address }) => {
      for (const run of runsIn(packet, address)) {
        const key = JSON.stringify(run);
        const count = senders.get(address) ?? 0;
        if (found.has(key) || found.size >= MAX_FOUND || count >= MAX_FOUND_OF_SENDER) continue;
        found.add(key);
        senders.set(address, count + 1);
        onFound(run);
      }
    });
  });
}

/**
 * Parses the runs that one packet describes completely. Records from different packets are never combined, so that one
 * sender cannot alter another's announcement.
 *
 * @param sender the packet's source address, which is the best guess for the run's address
 */
export function runsIn(packet: Pick<ResponsePacket, 'answers' | 'additionals'>, sender: string): readonly FoundRun[] {
  const records = [...(packet.answers ?? []), ...(packet.additionals ?? [])];
  const names = records.flatMap((record) => (record.type === 'PTR' && record.name === SERVICE ? [record.data] : []));
  return [...new Set(names)].flatMap((name) => {
    const service = records.find((record) => record.type === 'SRV' && record.name === name);
    const text = records.find((record) => record.type === 'TXT' && record.name === name);
    if (service?.type !== 'SRV' || text?.type !== 'TXT') return [];
    const { port, target } = service.data;
    const fields = textSchema.safeParse(pairsIn(text.data));
    if (!fields.success || !Number.isInteger(port) || port < 1) return [];
    const own = records.flatMap((r) => ((r.type === 'A' || r.type === 'AAAA') && r.name === target ? [r.data] : []));
    // Link-local addresses are unusable without a zone ID.
    const hosts = [...new Set([sender, ...own])].filter((host) => isIP(host) !== 0 && !/^fe80:/i.test(host));
    const { run, codes, tls, fingerprint } = fields.data;
    return [
      {
        run,
        takesCodes: codes === 'yes',
        secure: tls === 'yes',
        fingerprint,
        addresses: hosts.slice(0, MAX_ADDRESSES).map((host) => `${isIP(host) === 6 ? `[${host}]` : host}:${port}`),
      },
    ];
  });
}

/** KEY=VALUE strings of a TXT record (RFC 6763, section 6.3). */
function pairsIn(data: unknown): Readonly<Record<string, string>> {
  const strings = (Array.isArray(data) ? data : [data]).map(String);
  return Object.fromEntries(
    strings.flatMap((string) => {
      const at = string.indexOf('=');
      return at > 0 ? [[string.slice(0, at), string.slice(at + 1)]] : [];
    }),
  );
}
