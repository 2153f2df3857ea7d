import { execFile } from 'node:child_process';
import { createHash } from 'node:crypto';
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { promisify } from 'node:util';
import { expect, it, onTestFinished, vi } from 'vitest';
import { installHuggingFaceClient } from '../../scripts/install/hugging-face-client.mjs';
import { tokenOf } from '../../src/data/hub/local-cache.ts';
import { fetchHubModel, placeOfModel } from '../../src/data/hub/model.ts';

/** The real `hf` command logs in and downloads from a mock Hub on loopback. Heliotrope then reads what it stored. */

const COMMIT = 'c'.repeat(40);
const FILES = new Map(
  ['config.json', 'model.safetensors'].map((name) => [
    name,
    readFileSync(path.join(import.meta.dirname, '../fixtures/transformers-llama', name)),
  ]),
).set('tokenizer.json', Buffer.from('{}'));

const etagOf = (name: string, content: Buffer): string =>
  (name.endsWith('.safetensors') ? createHash('sha256') : createHash('sha1').update(`blob ${content.length}\0`))
    .update(content)
    .digest('hex');

it('uses the token and the files that the real client stored', { timeout: 600_000 }, async () => {
  const hub = createServer(({ url = '' }, response) => {
    const { pathname } = new URL(url, 'http://localhost');
    const name = path.basename(pathname);
    const content = FILES.get(name);
    if (content !== undefined) {
      const headers = { etag: `"${etagOf(name, content)}"`, 'x-repo-commit': COMMIT, 'content-length': content.length };
      return response.writeHead(200, headers).end(content);
    }
    const user = { name: 'test', auth: { accessToken: { role: 'read', displayName: 'test' } } };
    const tree = [...FILES].map(([at, bytes]) => ({
      type: 'file',
      path: at,
      size: bytes.length,
      oid: etagOf(at, bytes),
    }));
    const model = { id: 'sun/small', sha: COMMIT, siblings: [...FILES.keys()].map((rfilename) => ({ rfilename })) };
    return response.end(JSON.stringify(name === 'whoami-v2' ? user : pathname.includes('/tree/') ? tree : model));
  });
  await new Promise<void>((resolve) => hub.listen(0, '127.0.0.1', resolve));
  const home = mkdtempSync(path.join(tmpdir(), 'heliotrope-hf-'));
  vi.stubEnv('HELIOTROPE_HOME', path.join(home, 'heliotrope'));
  onTestFinished(() => {
    hub.close();
    vi.unstubAllEnvs();
    rmSync(home, { recursive: true });
  });
  const environment = { HOME: home, XDG_CACHE_HOME: path.join(home, 'cache') };
  const HF_ENDPOINT = `http://127.0.0.1:${(hub.address() as AddressInfo).port}`;
  const env = { ...environment, HF_ENDPOINT, HF_HUB_DISABLE_TELEMETRY: '1', HF_HUB_DISABLE_UPDATE_CHECK: '1' };
  const hf = (...args: string[]) => promisify(execFile)(installHuggingFaceClient(), args, { env });

  await hf('auth', 'login', '--token', 'hf_throwaway');
  expect(tokenOf(environment)).toEqual({ value: 'hf_throwaway', isStored: true });

  await hf('download', 'sun/small');
  await hf('download', 'sun/small', '--revision', 'refs/pr/3');
  for (const model of ['hf://sun/small', 'hf://sun/small@refs/pr/3']) {
    await fetchHubModel(model, { environment: { ...environment, HF_HUB_OFFLINE: '1' }, say: () => {} });
    const place = placeOfModel(model, '');
    expect(new Map(readdirSync(place).map((name) => [name, readFileSync(path.join(place, name))]))).toEqual(FILES);
  }
});
