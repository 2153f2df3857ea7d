import { once } from 'node:events';
import type { AddressInfo } from 'node:net';
import { createAdaptorServer } from '@hono/node-server';
import { explainSystemError } from '../../util/errors.ts';

interface Address {
  readonly host: string;
  /** The user's choice. Default: `defaultPort`, or any free port if that is in use. */
  readonly port: number | undefined;
  readonly defaultPort: number;
}

/** Serves HTTP requests with `fetch`. @throws HelioError HELIO-4001 if the user's port is in use */
export async function listen(
  fetch: (request: Request) => unknown,
  { host, port, defaultPort }: Address,
): Promise<{ readonly port: number; close(): void }> {
  const server = createAdaptorServer({ fetch, overrideGlobalObjects: false });
  try {
    await once(server.listen(port ?? defaultPort, host), 'listening');
  } catch (error) {
    if (port === undefined && (error as NodeJS.ErrnoException).code === 'EADDRINUSE')
      return listen(fetch, { host, port: 0, defaultPort });
    throw explainSystemError(error, `listen on ${host}:${port ?? defaultPort}`);
  }
  return {
    port: (server.address() as AddressInfo).port,
    close() {
      server.close();
      if ('closeAllConnections' in server) server.closeAllConnections();
    },
  };
}
