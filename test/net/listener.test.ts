import { once } from 'node:events';
import { connect } from 'node:net';
import { expect, it } from 'vitest';
import { Listener } from '../../src/net/listener.ts';
import { islandPath } from '../../src/protocol/messages.ts';

it('a port closes while it proxies islands to another host', async () => {
  const listener = await Listener.start({
    host: '127.0.0.1',
    port: 0,
    tls: undefined,
    known: { hosts: ['127.0.0.1'], origins: [] },
    nowMs: () => performance.now(),
    elsewhere: async () => async (_, socket) => void socket.write('there'),
  });
  const island = connect(listener.port, '127.0.0.1');
  const asks = `GET ${islandPath('flower')} HTTP/1.1\r\nHost: 127.0.0.1:${listener.port}`;
  island.write(`${asks}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n`);
  expect(String((await once(island, 'data'))[0])).toBe('there');
  const left = once(island, 'close');
  await listener.close();
  await left;
});
