/** Serves the provider's page: on loopback, or also on the local network. */
import { once } from 'node:events';
import { createServer, type Server } from 'node:http';
import type { AddressInfo, Socket } from 'node:net';
import { hostname } from 'node:os';
import path from 'node:path';
import { getRequestListener } from '@hono/node-server';
import { Grants } from '../../host/auth/grants.ts';
import { hostsOf } from '../../host/listener/addresses.ts';
import { HelioError } from '../../util/errors.ts';
import { isLocked, lockFile } from '../../util/file-lock.ts';
import { makeFolder } from '../../util/files.ts';
import { homeApi, isLoopback } from './api.ts';
import { type HomeOptions, ProviderHome } from './home.ts';
import { saveOwnerChoices } from './owner-choices.ts';
import { type PageAddress, writePageAddress } from './page-address.ts';

export interface PageOptions extends HomeOptions {
  /** Default: {@link DEFAULT_PORT}, or any free port if that is taken. */
  readonly port: number | undefined;
  readonly isOnNetwork: boolean;
  /** The folder of the built web app. */
  readonly pages: string;
  /** Called when the owner presses Quit. */
  readonly onQuit?: () => void;
}

const DEFAULT_PORT = 7430;
export const LINK_MINUTES = 10;
const TOKEN_S = 10 * 365 * 86_400;
const MAX_CONNECTIONS = 200;
const REQUEST_TIMEOUT_MS = 30_000;
const OWNER = { role: 'operator', run: null, island: null } as const;

/** A link that signs in one browser. */
export function signInLink(folder: string, port: number, host = '127.0.0.1'): string {
  const { secret } = new Grants(folder).make({ ...OWNER, kind: 'link', name: 'a link', forS: 60 * LINK_MINUTES });
  return `http://${host}:${port}/#open=${secret}`;
}

/** {@link signInLink} for another device. Null if this machine is in no network. */
export function phoneLinkOf(folder: string, port: number, hosts = hostsOf('0.0.0.0')): string | null {
  // Most home routers assign 192.168 addresses; other interfaces tend to belong to containers and VPNs.
  const host = hosts.find((each) => each.startsWith('192.168.')) ?? hosts[0]!;
  return host === 'localhost' ? null : signInLink(folder, port, host);
}

/** @returns undefined if another process serves this site's page. @throws HelioError HELIO-1006 for an unusable port */
export async function servePage(
  options: PageOptions,
): Promise<{ readonly address: PageAddress; close(): Promise<void> } | undefined> {
  const { folder, pages, say } = options;
  let { isOnNetwork } = options;
  makeFolder(folder);
  let unlock: () => void;
  try {
    unlock = lockFile(path.join(folder, 'page.lock.sqlite'));
  } catch (error) {
    if (isLocked(error)) return undefined;
    throw error;
  }
  const server = createServer({ requestTimeout: REQUEST_TIMEOUT_MS, headersTimeout: REQUEST_TIMEOUT_MS });
  server.maxConnections = MAX_CONNECTIONS;
  const port = await listen(server, options).catch((error: unknown) => {
    unlock();
    throw error;
  });
  const grants = new Grants(folder);
  // A process that was killed has left its token behind.
  for (const { id, kind } of grants.list()) if (kind === 'token') grants.revoke(id);
  const { secret: token, grant } = grants.make({ ...OWNER, kind: 'token', name: 'heliotrope status', forS: TOKEN_S });
  const home = new ProviderHome(options);
  const name = hostname().toLowerCase();
  const remote = new Set<Socket>();
  server.on('connection', (socket) => {
    if (!isLoopback(socket.remoteAddress)) remote.add(socket.once('close', () => remote.delete(socket)));
  });
  let switched = Promise.resolve();
  /** Listens again on the same port, so that the owner's open page keeps working. */
  async function switchNetwork(isOn: boolean): Promise<void> {
    if (isOn !== isOnNetwork && server.listening) {
      server.close();
      try {
        await listen(server, { port, isOnNetwork: isOn });
      } catch (error) {
        await listen(server, { port, isOnNetwork });
        throw error;
      }
      isOnNetwork = isOn;
      if (!isOn) for (const socket of remote) socket.destroy();
      writePageAddress(folder, { port, token, isOnNetwork });
    }
    saveOwnerChoices(folder, { isOnNetwork });
  }
  const app = homeApi({
    home,
    grants,
    pages,
    get hosts() {
      return isOnNetwork ? [name, `${name}.local`] : [];
    },
    boot: {
      folder,
      siteFile: home.siteFile,
      environment: options.environment,
      pageArguments: [
        ...options.islandArguments,
        ...(isOnNetwork ? ['--lan'] : []),
        ...(options.port ? ['--port', String(port)] : []),
      ],
    },
    get networkLink() {
      return isOnNetwork ? () => phoneLinkOf(folder, port) : undefined;
    },
    setOnNetwork(isOn) {
      switched = switched.catch(() => {}).then(() => switchNetwork(isOn));
      return switched;
    },
    ...(options.onQuit && { quit: options.onQuit }),
    onFault: (error) => say(error instanceof Error ? String(error.stack) : String(error)),
  });
  server.on('request', getRequestListener(app.fetch, { overrideGlobalObjects: false }));
  const address = { port, token, isOnNetwork };
  writePageAddress(folder, address);
  return {
    address,
    async close() {
      await switched.catch(() => {});
      server.close();
      server.closeAllConnections();
      writePageAddress(folder, undefined);
      grants.revoke(grant.id);
      await home.close().finally(unlock);
    },
  };
}

async function listen(
  server: Server,
  { port, isOnNetwork }: Pick<PageOptions, 'port' | 'isOnNetwork'>,
): Promise<number> {
  try {
    await once(server.listen(port ?? DEFAULT_PORT, isOnNetwork ? '0.0.0.0' : '127.0.0.1'), 'listening');
    return (server.address() as AddressInfo).port;
  } catch (cause) {
    if (port === undefined) return listen(server, { port: 0, isOnNetwork });
    const why = (cause as NodeJS.ErrnoException).code;
    throw new HelioError('HELIO-1006', `The page cannot listen on port ${port} (${why}).`, 'Pass another --port.', {
      cause,
    });
  }
}
