import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { type AddressInfo, connect, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest';
import { Connection } from '../../../src/api/client/connection.ts';
import { downloadModel, uploadFiles } from '../../../src/api/client/transfers.ts';
import { Grants } from '../../../src/host/auth/grants.ts';
import { RunHost } from '../../../src/host/host.ts';
import { uploadFolderOf } from '../../../src/host/new-run/data-folders.ts';
import { fileSha256Hex } from '../../../src/util/file-hash.ts';
import { hostOptions } from '../../host/host-options.ts';
import { writeLanguageRuns } from '../../host/inference/models.ts';

const runs = mkdtempSync(path.join(tmpdir(), 'transfers-'));
let host: RunHost;
let token: string;

beforeAll(async () => {
  await writeLanguageRuns(runs);
  host = await RunHost.open(hostOptions(runs, { uploads: uploadFolderOf(runs) }));
  token = new Grants(runs).make({
    kind: 'token',
    name: 'test',
    role: 'operator',
    run: null,
    island: null,
    forS: 600,
  }).secret;
});
afterAll(async () => {
  await host.close();
  rmSync(runs, { recursive: true, force: true });
});

/** A connection through a link that breaks once, after `breakAt` bytes in one direction and when `isDue` holds. */
async function overLink(direction: 'up' | 'down', breakAt = Number.POSITIVE_INFINITY, isDue = () => true) {
  const carried = { up: 0, down: 0 };
  const link = createServer((client) => {
    const server = connect(host.address.listens.port, '127.0.0.1');
    for (const [way, from, to] of [
      ['up', client, server],
      ['down', server, client],
    ] as const) {
      from.on('error', () => {}).on('close', () => to.end());
      from.on('data', (data: Buffer) => {
        const left = way === direction && carried[way] < breakAt ? breakAt - carried[way] : Number.POSITIVE_INFINITY;
        carried[way] += Math.min(left, data.length);
        to.write(data.subarray(0, left));
        if (left > data.length) return;
        from.pause();
        void vi.waitUntil(isDue, 60_000).finally(() => from.destroy());
      });
    }
  }).listen(0, '127.0.0.1');
  await once(link, 'listening');
  onTestFinished(() => void link.close());
  const notices: string[] = [];
  const url = `http://127.0.0.1:${(link.address() as AddressInfo).port}`;
  return { connection: new Connection({ url, token, onNotice: (notice) => notices.push(notice) }), carried, notices };
}

it('resumes an upload after a broken connection, and in a later process', async () => {
  const file = path.join(runs, 'local.bin');
  writeFileSync(file, randomBytes(6_000_000));
  const files = [{ file, name: 'set/a.bin', bytes: 6_000_000, sha256: await fileSha256Hex(file) }];
  const first = await overLink('up', 1_500_000);
  const stop = new AbortController();
  const onProgress = (doneBytes: number) => void (doneBytes >= 4_000_000 && stop.abort());
  await expect(uploadFiles(first.connection, files, { onProgress, signal: stop.signal })).rejects.toThrow('aborted');
  expect(first.notices).toEqual([expect.stringContaining('The upload will resume.')]);
  const second = await overLink('up');
  await uploadFiles(second.connection, files, {});
  // The missing bytes, and one part to learn the offset.
  expect(second.carried.up).toBeLessThan(3_100_000);
  expect(await fileSha256Hex(path.join(uploadFolderOf(runs), 'set/a.bin'))).toBe(files[0]!.sha256);
});

it('resumes a download, unless the local part belongs to another model', async () => {
  const expected = readFileSync(path.join(runs, 'text/model.safetensors'));
  const whole = await overLink('down');
  writeFileSync(path.join(runs, 'whole.part'), randomBytes(1_000));
  const out = await downloadModel(whole.connection, 'text', 'text', { out: path.join(runs, 'whole') });
  expect(readFileSync(path.join(out, 'model.safetensors')).equals(expected)).toBe(true);

  // A broken response drops the bytes that the client has not yet written.
  const written = () => statSync(path.join(runs, 'resumed.part'), { throwIfNoEntry: false })?.size ?? 0;
  const broken = await overLink('down', Math.floor(whole.carried.down / 2), () => written() > whole.carried.down / 4);
  const resumed = await downloadModel(broken.connection, 'text', 'text', { out: path.join(runs, 'resumed') });
  expect(broken.notices).toEqual([expect.stringContaining('Trying again.')]);
  expect(broken.carried.down).toBeLessThan(1.45 * whole.carried.down);
  expect(readdirSync(resumed)).toEqual(readdirSync(out));
  expect(readFileSync(path.join(resumed, 'model.safetensors')).equals(expected)).toBe(true);
  expect(existsSync(`${resumed}.part`)).toBe(false);
  await expect(downloadModel(whole.connection, 'text', 'text', { out })).rejects.toThrow('already exists');
});

it('does not repeat a request that may have taken effect', async () => {
  const { connection } = await overLink('down', 1);
  const request = { method: 'POST', at: '/v1/links', body: { role: 'viewer' } } as const;
  await expect(connection.json(request)).rejects.toThrow('The request may have taken effect.');
});
