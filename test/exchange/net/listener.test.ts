import { once } from 'node:events';
import { connect } from 'node:net';
import { expect, it } from 'vitest';
import { Listener } from '../../../src/exchange/net/listener.ts';
import { islandPath } from '../../../src/exchange/protocol/messages.ts';
import { patientLimits } from '../../coordinator/hosted.ts';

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

it('a port that proxies slices to another host counts only the failed requests against its rate limit', async () => {
  const listener = await Listener.start({
    host: '127.0.0.1',
    port: 0,
    tls: undefined,
    known: { hosts: ['127.0.0.1'], origins: [] },
    limits: { ...patientLimits(), requests: { burst: 2, perS: 0 } },
    nowMs: () => performance.now(),
    elsewhere: async () => undefined,
    front: async ({ url }, response) => void response.writeHead(url!.endsWith('right') ? 204 : 404).end(),
  });
  const statuses: number[] = [];
  for (const end of ['right', 'right', 'right', 'wrong', 'wrong', 'wrong'])
    statuses.push((await fetch(`http://127.0.0.1:${listener.port}/v1/runs/flower/coordinator/slices/${end}`)).status);
  await listener.close();
  expect(statuses).toEqual([204, 204, 204, 404, 404, 429]);
});
