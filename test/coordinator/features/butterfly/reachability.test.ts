import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { afterEach, expect, it } from 'vitest';
import { probeReachability } from '../../../../src/coordinator/features/butterfly/server-reachability.ts';
import { PieceServer } from '../../../../src/island/features/butterfly/piece-server.ts';

const closing: (() => void)[] = [];
afterEach(() => {
  for (const close of closing.splice(0)) close();
});

async function island() {
  const server = new PieceServer(0);
  closing.push(() => server.close());
  return (await server.listens())!;
}

it('an island that answers the probe is reachable; a loopback island at the coordinator’s address', async () => {
  const { port, key } = await island();
  expect(await probeReachability('::ffff:127.0.0.1', { port, key })).toEqual({
    holder: { host: null, port, key },
    reach: 'near',
  });
});

it('a listener that does not know the key is not the island', async () => {
  const [own, other] = [await island(), await island()];
  expect(await probeReachability('127.0.0.1', { port: own.port, key: other.key })).toBeUndefined();
  // A server that answers every request with 200.
  const yes = createServer((_, response) => response.writeHead(200, { 'content-length': 32 }).end('y'.repeat(32)));
  closing.push(() => yes.close());
  await new Promise<void>((resolve) => yes.listen(0, '127.0.0.1', resolve));
  expect(
    await probeReachability('127.0.0.1', { port: (yes.address() as AddressInfo).port, key: own.key }),
  ).toBeUndefined();
});

it('host names and link-local addresses are never probed', async () => {
  const { port, key } = await island();
  for (const address of ['localhost', 'fe80::1%lo', ''])
    expect(await probeReachability(address, { port, key })).toBeUndefined();
});
