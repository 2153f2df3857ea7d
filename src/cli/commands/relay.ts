import { hostname } from 'node:os';
import path from 'node:path';
import { listenAddress, tlsChoice } from '../../api/host-options.ts';
import { loadOrCreateIdentity } from '../../coordinator/config/identity-file.ts';
import { faultText } from '../../coordinator/report/records.ts';
import { isLoopback } from '../../exchange/net/address.ts';
import { CODE_PATTERN } from '../../exchange/net/lan/join-code.ts';
import { ISLAND_NAME } from '../../exchange/protocol/identity.ts';
import { readLink, runInvitedTo, writeLink } from '../../exchange/protocol/invitation.ts';
import { Relay } from '../../exchange/relay/relay.ts';
import { hasSecureLinks, lastServed, writeServed } from '../../host/listener/addresses.ts';
import type { TlsOptions } from '../../host/listener/tls.ts';
import { routesOf } from '../../island/node/transport/routes.ts';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { isLocked, lockFile } from '../../util/file-lock.ts';
import { makeFolder } from '../../util/files.ts';
import { VERSION } from '../../util/package.ts';
import { stateFolder } from '../../util/state-folder.ts';
import { number, reconnectTimeoutOption, STREAMS_OPTION, whole, withAddress } from '../common/arguments.ts';
import { type CommandContext, print, printJson, type Registrar, stopSignal, tell } from '../common/context.ts';

export interface RelayOptions extends TlsOptions {
  readonly streams?: number;
  readonly name?: string;
  readonly host?: string;
  readonly port?: number;
  readonly announce?: readonly string[];
  readonly trustProxy?: readonly string[];
  readonly allowOrigin?: readonly string[];
  readonly state?: string;
  readonly dataCache: number;
  readonly reconnectTimeout: number;
  readonly merges: number;
}

export function registerRelay({ command, finish, context }: Registrar): void {
  const relaying = command(
    'relay [invitation]',
    "aggregate the updates of a region's islands, so that only one update crosses the slow link to the host",
    "  heliotrope relay 'https://…' --host 0.0.0.0\n  heliotrope relay 'https://…' --name lisbon --host 0.0.0.0 --announce relay.example.org",
  );
  withAddress(relaying, 7_421)
    .option('--name <name>', "the relay's name; default: this machine's hostname")
    .option(
      '--state <folder>',
      "folder for the relay's key, certificate and data cache; default: in $HELIOTROPE_HOME, or ~/.local/state/heliotrope",
    )
    .option('--merges <n>', 'merges per round within the region, including the global merge', whole(1, 100), 1)
    .option('--data-cache <GB>', "size of the disk cache for the run's data", number(0, 1e6), 20)
    .addOption(reconnectTimeoutOption(3_600))
    .option(...STREAMS_OPTION)
    .action(async (link: string | undefined, options: RelayOptions) => finish(await relay(link, options, context())));
}

/** Runs a relay between the coordinator and a region's islands, until the run ends. */
export async function relay(
  argument: string | undefined,
  options: RelayOptions,
  context: CommandContext,
): Promise<number> {
  const name = options.name ?? defaultName();
  if (!ISLAND_NAME.test(name))
    throw new HelioError(
      'HELIO-1006',
      `--name ${name} is not a valid name for a relay.`,
      'Use up to 63 lower-case letters, digits and dashes.',
    );
  // Command lines are visible to all users of a machine; the environment is not.
  const where = argument ?? context.environment.HELIOTROPE_INVITATION ?? '';
  if (CODE_PATTERN.test(where))
    throw new HelioError(
      'HELIO-1006',
      `${where} is a join code, which admits one island. A relay needs an invitation link that it can share with its islands.`,
      'Create one on the host with `heliotrope invite RUN --uses 100`, and pass it in quotes: `heliotrope relay LINK`.',
    );
  const link = readLink(where);
  const { invitation } = link;
  const run = link.run ?? (invitation === null ? undefined : runInvitedTo(invitation));
  if (invitation === null || run === undefined)
    throw new HelioError(
      'HELIO-1006',
      'This link has no invitation, and a relay needs one to share with its islands.',
      'Create one on the host: `heliotrope invite RUN --uses 100`.',
    );
  const folder = options.state ?? path.join(stateFolder(context.environment), 'relays', `${run}-${name}`);
  const unlock = lockRelay(folder, name);
  // Reuse the previous address, where its islands reconnect.
  const before = lastServed(folder);
  const { host, port, ...encryption } = listenAddress(
    { ...options, port: options.port ?? before?.listens.port ?? 7_421 },
    before,
  );
  const own = await Relay.open({
    name,
    identity: await loadOrCreateIdentity(path.join(folder, 'relay.key')),
    software: `heliotrope ${VERSION}`,
    invitation,
    run,
    routes: routesOf(link, [], options.streams),
    patienceS: options.reconnectTimeout,
    merges: options.merges,
    folder,
    cacheBytes: 1e9 * options.dataCache,
    host,
    port,
    announced: options.announce ?? [],
    proxies: options.trustProxy,
    origins: options.allowOrigin ?? [],
    tls: { ...options, tls: tlsChoice({ host, ...encryption }) },
    say: (sentence) => tell(`${name}: ${sentence}`),
    onFault: (error, place) => tell(`${name}: internal error (${place}): ${faultText(error)}`),
  });
  writeServed(folder, own.served);
  tell(`${name}: connecting to the run's host; the link for islands follows once the relay is admitted`);
  const stop = stopSignal();
  let isStopped = stop.aborted;
  stop.addEventListener('abort', () => {
    isStopped = true;
    void own.close();
  });
  try {
    await own.run(() => {
      const { addresses, fingerprint } = own.served;
      const secure = hasSecureLinks(own.served);
      const region = { addresses, run: link.run, secure, fingerprint: fingerprint ?? undefined, invitation };
      printLink(name, writeLink({ ...region, beyond: link.beyond ?? link }), context);
      if (!context.json && isLoopback(host) && options.announce === undefined)
        tell(`${name}: only this machine can use this link: for others, start the relay with --host 0.0.0.0`);
    });
    tell(`${name}: ${isStopped ? 'stopped; its islands continue directly with the coordinator' : 'the run is over'}`);
    return isStopped ? 130 : 0;
  } finally {
    await own.close();
    unlock();
  }
}

function printLink(name: string, link: string, { json }: CommandContext): void {
  if (json) return printJson({ relay: name, link });
  tell(`${name}: islands near this machine join with`);
  print(`heliotrope join '${link}'`);
}

/**
 * Locks the relay's folder. Two relays with the same key would keep displacing each other's connection to the
 * coordinator, and their islands would never be merged.
 *
 * @returns a function that releases the lock
 * @throws HelioError HELIO-1005 if another process holds it
 */
export function lockRelay(folder: string, name: string): () => void {
  makeFolder(folder);
  try {
    return lockFile(path.join(folder, 'relay.lock.sqlite'));
  } catch (error) {
    if (!isLocked(error)) throw explainSystemError(error, `lock the relay in ${folder}`);
    throw new HelioError(
      'HELIO-1005',
      `The relay ${name} of this run is already running on this machine.`,
      'Stop it first, or start this one with another --name.',
      { cause: error },
    );
  }
}

const defaultName = (): string =>
  `${
    hostname()
      .toLowerCase()
      .replace(/[^a-z0-9]+/g, '-')
      .replace(/^-+|-+$/g, '')
      .slice(0, 40) || 'region'
  }-relay`;
