import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { afterEach, describe, expect, it } from 'vitest';
import { WebSocketServer } from 'ws';
import { parseRunFile, resolveJob } from '../../src/coordinator/config/run-file.ts';
import { trainBpe } from '../../src/data/bpe-training.ts';
import type { Preparation } from '../../src/data/loading/preparation.ts';
import { writeLink } from '../../src/exchange/protocol/invitation.ts';
import { explainedStatus } from '../../src/exchange/protocol/status.ts';
import { type Hosted, hosted } from '../coordinator/hosted.ts';
import { runWarm, scratch } from './command.ts';

/**
 * A malicious host whose run file refers to files on the islands' disks. Each canary is a FIFO: opening it blocks
 * forever, which makes the test time out.
 */

let host: Hosted | undefined;
afterEach(async () => {
  await host?.close();
  host = undefined;
});

const text: Preparation = {
  kind: 'text',
  tokenizerJson: JSON.stringify(trainBpe(['the quick brown fox jumps over the lazy dog'], 257)),
};
const table: Preparation = {
  kind: 'table',
  layout: { features: [{ name: 'x', kind: 'number' }], targets: [{ name: 'y', kind: 'category', values: ['a', 'b'] }] },
  scaling: { mean: [0], deviation: [1] } as never,
  shape: [1],
  outputs: 2,
};

describe('an island that joins without --data, given a malicious run file', () => {
  it.each<[string, (canary: string) => object, Preparation]>([
    ['text by an absolute path', (canary) => ({ data: canary }), text],
    ['text by a glob', (canary) => ({ data: `${path.dirname(canary)}/c*.txt` }), text],
    ['text by path traversal', (canary) => ({ data: `${'../'.repeat(20)}${canary.slice(1)}` }), text],
    ['a table', (canary) => ({ data: { table: canary, target: 'y' }, model: { architecture: 'mlp' } }), table],
    [
      'images',
      (canary) => ({ data: { images: canary, labels: canary }, model: { architecture: 'cnn' } }),
      { ...table, kind: 'images' } as Preparation,
    ],
  ])(
    'opens no file, tells its owner what was requested and what to do, and reveals nothing to the host: %s',
    async (_, file, preparation) => {
      const folder = scratch();
      const canary = path.join(folder, 'canary.txt');
      execFileSync('mkfifo', [canary]);
      const job = resolveJob(parseRunFile(JSON.stringify({ ...file(canary), islands: 1 }), 'hostile.yaml'), 'hostile');
      host = await hosted({ job, data: undefined, preparation: JSON.stringify(preparation) });
      const link = writeLink({
        addresses: [`127.0.0.1:${host.server.port}`],
        secure: false,
        fingerprint: undefined,
        invitation: await host.invite(),
      });
      const joined = await runWarm(['join', link, '--name', 'attic', '--threads', '1'], folder);
      expect([joined.status, joined.stderr]).toEqual([
        2,
        expect.stringMatching(/HELIO-1007.*does not distribute data.*--data \.\/my-texts/s),
      ]);
      const { records } = host;
      const said = () => JSON.stringify(records.filter((record) => record.kind === 'island'));
      // The island can exit before the host has read its last message.
      await expect.poll(said).toContain('it has no data of its own, and the run sends none (HELIO-1007)');
      expect(said()).not.toContain(folder);
    },
  );
});

describe('a host that sends terminal escape sequences', () => {
  it('has its control characters stripped from the output', async () => {
    const folder = scratch();
    const nasty = 'no\u001b[2J\u0007 entry';
    const sockets = new WebSocketServer({ port: 0, host: '127.0.0.1' });
    await once(sockets, 'listening');
    sockets.on('connection', (socket) => {
      const say = (message: object): void => socket.send(JSON.stringify(message));
      say({ kind: 'standing', ...explainedStatus('waiting', 'host-is-asked', nasty) });
      say({ kind: 'refused', code: 'HELIO-4003', what: nasty, remedy: nasty });
    });
    const link = `http://127.0.0.1:${(sockets.address() as AddressInfo).port}/join`;
    const { status, stderr } = await runWarm(['join', link, '--name', 'attic'], folder);
    sockets.close();
    expect([status, stderr.match(/no \[2J {2}entry/g)?.length]).toEqual([4, 3]);
    for (const character of ['\u0007', '\u001b']) expect(stderr).not.toContain(character);
  });
});
