import { createHash } from 'node:crypto';
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer, type Server } from 'node:https';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { generate } from 'selfsigned';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { isPublic } from '../../../src/data/loading/public-address.ts';
import { downloadPathOf, fetchWebFiles, webFileOf } from '../../../src/data/loading/web-files.ts';

/** Data that a run file references by URL. The URL is untrusted. */

const home = mkdtempSync(path.join(tmpdir(), 'heliotrope-web-files-'));
const bytes = Buffer.from('the text of the run\n'.repeat(5_000));
const sha256 = createHash('sha256').update(bytes).digest('hex');
const large = Buffer.alloc(4 * 2 ** 20, 'a larger one ');
const sha256OfLarge = createHash('sha256').update(large).digest('hex');
let [server, ca, asked]: [Server | undefined, string, string[]] = [undefined, '', []];
beforeAll(async () => {
  const { private: key, cert } = await generate([{ name: 'commonName', value: 'localhost' }], {
    extensions: [{ name: 'subjectAltName', altNames: [{ type: 2, value: 'localhost' }] }],
  });
  ca = cert;
  let cuts = 2;
  server = createServer({ key, cert }, (request, response) => {
    const url = request.url!;
    asked.push(`${url} ${request.headers.range ?? ''}`.trim());
    if (url === '/moved.txt') return response.writeHead(302, { location: '/text.txt' }).end();
    if (url === '/round') return response.writeHead(302, { location: '/round' }).end();
    if (url === '/home') return response.writeHead(302, { location: 'https://192.168.1.1/admin' }).end();
    if (url === '/plain') return response.writeHead(302, { location: 'http://example.org/' }).end();
    if (url === '/no-range') return response.writeHead(416).end();
    if (url === '/none') return response.writeHead(404).end();
    const from = Number(/^bytes=(\d+)-$/.exec(request.headers.range ?? '')?.[1] ?? 0);
    if (url === '/brittle.txt') {
      response.writeHead(from > 0 ? 206 : 200, {
        'content-range': `bytes ${from}-${large.length - 1}/${large.length}`,
      });
      const next = large.subarray(from, from + 1.5 * 2 ** 20);
      if (from + next.length === large.length) return response.end(next);
      return response.write(next, () => response.destroy());
    }
    if (from >= bytes.length) return response.writeHead(416).end();
    response.writeHead(from > 0 ? 206 : 200, {
      'content-length': bytes.length - from,
      ...(from > 0 ? { 'content-range': `bytes ${from}-${bytes.length - 1}/${bytes.length}` } : {}),
    });
    if (url !== '/cut.txt' || cuts-- <= 0) return response.end(bytes.subarray(from));
    return response.write(bytes.subarray(from, from + 30_000), () => response.destroy());
  });
  await new Promise<void>((resolve) => server!.listen(0, 'localhost', resolve));
});
afterAll(() => {
  server?.close();
  rmSync(home, { recursive: true, force: true });
});
beforeEach(() => {
  asked = [];
});

let number = 0;
const fetched = (what: string, change: object = {}, hash = sha256) => {
  const folder = path.join(home, String(number++));
  const file = { url: `https://localhost:${(server!.address() as AddressInfo).port}${what}`, sha256: hash };
  const options = {
    folder,
    mostBytes: 1e6,
    say: () => {},
    ca,
    mayReach: (at: string) => /^(127\.|::1)/.test(at),
    ...change,
  };
  return fetchWebFiles([file], options);
};

describe('a web download', () => {
  it.each(['/text.txt', '/moved.txt'])('is fetched once and verified by hash: %s', async (what) => {
    const [place] = await fetched(what);
    expect(readFileSync(place!)).toEqual(bytes);
    expect(path.basename(place!)).toBe(what.slice(1));
    const before = asked.length;
    expect(await fetched(what, { folder: path.dirname(path.dirname(place!)) })).toEqual([place]);
    expect(asked).toHaveLength(before);
  });

  it('resumes after a broken connection', async () => {
    const [place] = await fetched('/cut.txt');
    expect(readFileSync(place!)).toEqual(bytes);
    expect(asked).toEqual(['/cut.txt', expect.stringMatching(/^\/cut.txt bytes=\d+-$/), '/cut.txt bytes=60000-']);
  });

  it.each([
    ['complete but not yet verified', bytes, ['/text.txt bytes=100000-']],
    ['a prefix of another version', Buffer.from('old'), ['/text.txt bytes=3-', '/text.txt']],
    ['another version that is longer', Buffer.alloc(200_000), ['/text.txt bytes=200000-', '/text.txt']],
  ])('recovers from a partial file that is %s', async (_, part, requests) => {
    const folder = path.join(home, `part-${number++}`);
    mkdirSync(path.join(folder, sha256), { recursive: true });
    writeFileSync(path.join(folder, sha256, 'text.txt.part'), part);
    const [place] = await fetched('/text.txt', { folder });
    expect(readFileSync(place!)).toEqual(bytes);
    expect(asked).toEqual(requests);
  });

  it('survives many disconnects while it makes progress', async () => {
    const [place] = await fetched('/brittle.txt', { mostBytes: 1e8, tries: 1 }, sha256OfLarge);
    expect(readFileSync(place!)).toEqual(large);
  });

  it.each<[string, string, object, RegExp]>([
    ['that has no beginning', '/no-range', {}, /HTTP 416/],
    ['with another content', '/text.txt', {}, /does not match its hash/],
    ['that is too large', '/text.txt', { mostBytes: 50_000 }, /exceeds the limit of 50000 bytes/],
    ['that is not there', '/none', {}, /HTTP 404/],
    ['that is redirected for ever', '/round', {}, /too many redirects/],
    ['that leads into the own network', '/home', {}, /not on the public internet/],
    ['that leads to http', '/plain', {}, /does not begin with https/],
    ['at an address of the own network', '/text.txt', { mayReach: isPublic }, /not on the public internet/],
  ])('%s is rejected and not cached', async (what, url, change, message) => {
    await expect(fetched(url, change, what.includes('another') ? 'a'.repeat(64) : sha256)).rejects.toThrow(message);
    expect(existsSync(path.join(home, String(number - 1), sha256, 'text.txt'))).toBe(false);
  });

  it('needs a hash, and an https or public S3 URL', () => {
    expect(webFileOf(`s3://texts/a/b.jsonl.gz#sha256=${sha256}`)).toEqual({
      url: 'https://texts.s3.amazonaws.com/a/b.jsonl.gz',
      sha256,
    });
    for (const named of ['https://x.org/a.txt', `http://x.org/a.txt#sha256=${sha256}`, 'https://x.org/a.txt#sha256=12'])
      expect(() => webFileOf(named)).toThrow(/not an https:\/\/ or s3:\/\/ URL with a hash/);
    expect(downloadPathOf({ url: 'https://x.org/../..%2Fetc/', sha256 }, '/keep')).toMatch(
      /^\/keep\/[0-9a-f]{64}\/[\w.-]+$/,
    );
  });
});

it('only internet addresses are public', () => {
  const own = ['127.0.0.1', '10.1.2.3', '172.20.0.1', '192.168.1.1', '169.254.169.254', '100.64.0.1', '0.0.0.0'];
  const own6 = ['::1', '::', 'fe80::1', 'fd00::1', '::ffff:10.0.0.1', '64:ff9b::a00:1', '2002:a00:1::1', 'ff02::1'];
  for (const address of [...own, ...own6, '224.0.0.1', 'localhost', ''])
    expect([address, isPublic(address)]).toEqual([address, false]);
  for (const address of ['1.1.1.1', '172.32.0.1', '2606:4700::1111'])
    expect([address, isPublic(address)]).toEqual([address, true]);
});
