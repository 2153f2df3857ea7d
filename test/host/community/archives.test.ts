import { createHash } from 'node:crypto';
import { rmSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { gzipSync } from 'node:zlib';
import { zipSync } from 'fflate';
import { afterAll, beforeAll, beforeEach, expect, it } from 'vitest';
import { homeArchiveName } from '../../../scripts/build/pack.mjs';
import type { ArchiveView } from '../../../src/api/schemas/archives.ts';
import type { InvitedMachine } from '../../../src/api/schemas/machines.ts';
import { MAX_PER_ADDRESS } from '../../../src/host/public/visitor-downloads.ts';
import { archiveFor, platformOf } from '../../../web/src/invitation/platform.ts';
import { type CommunityServer, startCommunity } from './server.ts';

/** SHA-256 of "abc", from FIPS 180-2, appendix B.1. */
const ABC = 'ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad';
const WINDOWS = 'heliotrope-home-0.10.0-windows-x64.zip';

let server: CommunityServer;
const folder = (): string => path.join(server.runs, '.community/archives');
const put = (name: string, content: string | Uint8Array = 'abc'): void =>
  writeFileSync(path.join(folder(), name), content);
function putWithChecksum(name: string, text = 'abc'): void {
  put(name, text);
  put(`${name}.sha256`, `${createHash('sha256').update(text).digest('hex')}  ${name}\n`);
}
const ask = (at: string, init?: RequestInit): Promise<Response> => fetch(`${server.url}/v1/archives${at}`, init);
const listed = async () => (await (await ask('')).json()) as ArchiveView[];
const notices = async (): Promise<string> =>
  (await server.operator.ask<InvitedMachine>('POST', '/v1/operator/machine-invitations', { name: 'PC' })).notices!.join(
    '\n',
  );

beforeAll(async () => {
  server = await startCommunity();
});
afterAll(() => server.close());
beforeEach(async () => {
  rmSync(folder(), { recursive: true, force: true });
  expect(await listed()).toEqual([]);
  expect(await notices()).toContain(`checksums into ${folder()}`);
});

it("offers each platform's newest archive without a restart, also to a browser in which a tenant is signed in", async () => {
  putWithChecksum('heliotrope-home-0.9.0-windows-x64.zip', 'old');
  putWithChecksum(WINDOWS);
  putWithChecksum('heliotrope-home-0.9.0-macos-arm64.tar.gz');
  expect(await listed()).toMatchObject([
    { name: WINDOWS, version: '0.10.0', system: 'windows', architecture: 'x64', bytes: 3, sha256: ABC },
    { system: 'macos', architecture: 'arm64' },
  ]);
  expect(await notices()).toContain('offers Heliotrope for Windows 0.10.0, macOS (Apple silicon) 0.9.0');
  const alice = await server.invite('alice');
  expect(await (await alice.fetch('GET', `/v1/archives/${WINDOWS}`)).text()).toBe('abc');
});

it('offers the archive for homes, and not the offline archive of that platform, which has no launchers', async () => {
  const [home, offline] = [`${homeArchiveName('0.6.0', 'linux-x64')}.tar.gz`, 'heliotrope-0.6.0-linux-x64.tar.gz'];
  for (const name of [home, offline]) putWithChecksum(name);
  expect(await listed()).toMatchObject([{ name: home, version: '0.6.0' }]);
  expect(await notices()).toContain(`${offline} is not offered`);
});

it('resumes a download, unless the file was replaced', async () => {
  putWithChecksum(WINDOWS);
  const { headers: head } = await ask(`/${WINDOWS}`, { method: 'HEAD' });
  expect([head.get('content-length'), head.get('content-disposition')]).toEqual([
    '3',
    `attachment; filename="${WINDOWS}"`,
  ]);
  const resume = async (range: string) => {
    const response = await ask(`/${WINDOWS}`, { headers: { range, 'if-range': head.get('etag')! } });
    return [response.status, await response.text()];
  };
  expect(await resume('bytes=1-')).toEqual([206, 'bc']);
  expect(await resume('bytes=3-')).toEqual([416, '']);
  putWithChecksum(WINDOWS, 'newer');
  expect(await resume('bytes=1-')).toEqual([200, 'newer']);
});

it('sends no other file and no damaged archive, and tells the operator why', async () => {
  const link = 'heliotrope-home-0.10.0-linux-x64.tar.gz';
  symlinkSync('../community.sqlite', path.join(folder(), link));
  put('notes.txt');
  put(`${WINDOWS}.sha256`, `${ABC}  ${WINDOWS}\r\n`);
  put(WINDOWS, 'ab');
  for (const name of [link, WINDOWS, 'notes.txt', '..%2Fcommunity.sqlite', '..%5Ccommunity.sqlite'])
    expect((await ask(`/${name}`)).status, name).toBe(404);
  const said = await notices();
  for (const why of [/linux.* a link/, /notes.txt.* its name/, /windows.* does not match its checksum/])
    expect(said).toMatch(why);
  put(WINDOWS);
  expect(await listed()).toMatchObject([{ name: WINDOWS }]);
  put('SHA256SUMS', `${ABC}  ${link}\n${'0'.repeat(64)} *${WINDOWS}\n`);
  expect(await listed()).toEqual([]);
});

it.each([
  [WINDOWS, zipSync({ program: new Uint8Array(100) })],
  ['heliotrope-home-0.10.0-linux-x64.tar.gz', gzipSync(new Uint8Array(2 ** 22))],
])('offers %s without a checksum only when all of it is copied', async (name, whole) => {
  const half = whole.subarray(0, whole.length >> 1);
  // Some programs set the file's length before they copy.
  for (const part of [half, whole.subarray(0, -1), Buffer.concat([half], whole.length), '<html>Not found</html>']) {
    put(name, part);
    expect(await listed()).toEqual([]);
  }
  expect(await notices()).toContain(`${name} is not offered, because it is not a complete archive`);
  put(name, whole);
  expect(await listed()).toMatchObject([{ name }]);
});

it('keeps answering while stalled downloads take the slots of their address', async () => {
  putWithChecksum(WINDOWS, 'x'.repeat(24 * 2 ** 20));
  const stalled = await Promise.all(Array.from({ length: MAX_PER_ADDRESS }, () => ask(`/${WINDOWS}`)));
  expect((await ask(`/${WINDOWS}`, { method: 'HEAD' })).status).toBe(429);
  expect(await listed()).toHaveLength(1);
  for (const { body } of stalled) await body!.cancel();
  await expect.poll(async () => (await ask(`/${WINDOWS}`, { method: 'HEAD' })).status).toBe(200);
});

it.each([
  ['Mozilla/5.0 (Windows NT 10.0; Win64; x64; rv:132.0) Gecko/20100101 Firefox/132.0', {}, 'windows x64'],
  ['Mozilla/5.0 (Windows NT 10.0; Win64; x64) Chrome/130.0.0.0', { architecture: 'arm' }, 'windows x64'],
  ['Mozilla/5.0 (Macintosh; Intel Mac OS X 10_15_7) Version/18.1 Safari/605.1.15', {}, 'macos arm64'],
  ['Mozilla/5.0 (Macintosh; Intel Mac OS X 10_15_7) Chrome/130.0.0.0', { architecture: 'x86' }, 'macos x64'],
  ['Mozilla/5.0 (Macintosh; Intel Mac OS X 10_15_7) Version/18.1 Safari/605.1.15', { maxTouchPoints: 5 }, undefined],
  ['Mozilla/5.0 (X11; Linux x86_64) Chrome/130.0.0.0', {}, 'linux x64'],
  ['Mozilla/5.0 (X11; Linux aarch64; rv:132.0) Gecko/20100101 Firefox/132.0', {}, undefined],
  ['Mozilla/5.0 (Linux; Android 10; K) Chrome/130.0.0.0 Mobile', {}, undefined],
])('proposes an archive for %s %j', (userAgent, more, expected) => {
  const archives = ['windows x64', 'macos x64', 'macos arm64', 'linux x64'].map((name) => {
    const [system, architecture] = name.split(' ');
    return { name, system, architecture } as ArchiveView;
  });
  const platform = platformOf({ userAgent, maxTouchPoints: 0, ...more });
  expect(platform && archiveFor(archives, platform)?.name).toBe(expected);
});
