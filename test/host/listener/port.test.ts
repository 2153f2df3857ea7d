import { mkdtempSync, rmSync } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import os, { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { HostPort } from '../../../src/host/listener/port.ts';

it('a link lists one address of each host before the second address of any', async () => {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-port-'));
  const own = Array.from({ length: 12 }, (_, i) => ({ address: `172.17.${i}.1`, family: 'IPv4', internal: false }));
  const interfaces = vi.spyOn(os, 'networkInterfaces').mockReturnValue({ bridges: own } as never);
  syncBuiltinESMExports();
  onTestFinished(() => {
    interfaces.mockRestore();
    syncBuiltinESMExports();
  });
  const port = await HostPort.open({
    host: '0.0.0.0',
    port: 0,
    announced: [],
    origins: [],
    tls: {},
    folder,
    say: () => {},
    onFault: () => {},
    front: async () => {},
    absent: () => undefined,
    others: () => [['b:1', 'b:2', 'b:3'], ['c:1']],
  });
  onTestFinished(async () => {
    await port.close();
    rmSync(folder, { recursive: true });
  });
  const { addresses } = port.served('x-0123abcd', 'x');
  const at = (i: number) => `172.17.${i}.1:${port.listener.port}`;
  expect(addresses).toEqual([at(0), 'b:1', 'c:1', at(1), 'b:2', at(2), 'b:3', at(3)]);
});
