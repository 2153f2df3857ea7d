import { createHash } from 'node:crypto';
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import type { OutgoingHttpHeaders } from 'node:http';
import { createServer, type Server } from 'node:https';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { generate } from 'selfsigned';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it, vi } from 'vitest';
import { fetchHubModel, hubNameOf, placeOfModel, resolveModelName } from '../../../src/data/hub/model.ts';

/**
 * Names, refusals, tokens and the cache. Status codes, headers and the cache layout follow `huggingface_hub`
 * (utils/_http.py, constants.py); test/real/hugging-face-cache.test.ts checks the layout with that client.
 */

const CONFIG = JSON.stringify({
  ...{ model_type: 'llama', hidden_size: 8, intermediate_size: 8, num_hidden_layers: 1, num_attention_heads: 1 },
  ...{ vocab_size: 16, max_position_embeddings: 16, rms_norm_eps: 1e-5 },
});
const MODEL = { 'config.json': CONFIG, 'tokenizer.json': '{}', 'model.safetensors': 'the weights' };
const COMMIT = 'c'.repeat(40);
type Files = Readonly<Record<string, string>>;
type Refusal = readonly [status: number, headers?: OutgoingHttpHeaders];

const hashOf = (name: string, content: string): string =>
  name.endsWith('.safetensors')
    ? createHash('sha256').update(content).digest('hex')
    : createHash('sha1').update(`blob ${content.length}\0${content}`).digest('hex');

let hub: Server;
let [ca, home] = ['', ''];
let files: Files;
let refuse: (url: string, token: string | undefined) => Refusal | undefined;
let requests: { readonly url: string; readonly token: string | undefined }[];
let said: string[];

beforeAll(async () => {
  const { private: key, cert } = await generate([{ name: 'commonName', value: 'localhost' }], {
    keyType: 'ec',
    extensions: [{ name: 'subjectAltName', altNames: [{ type: 2, value: 'localhost' }] }],
  });
  ca = cert;
  hub = createServer({ key, cert }, ({ url = '', headers }, response) => {
    const token = headers.authorization?.replace('Bearer ', '');
    requests.push({ url, token });
    const refusal = refuse(url, token);
    if (refusal !== undefined) return response.writeHead(refusal[0], refusal[1]).end();
    if (!url.startsWith('/api/')) return response.end(files[path.basename(url)]);
    const listed = Object.entries(files).map(([name, content]) => {
      const oid = hashOf(name, content);
      const ids = name.endsWith('.safetensors') ? { oid: 'a'.repeat(40), lfs: { oid } } : { oid };
      return { type: 'file', path: name, size: content.length, ...ids };
    });
    return response.end(JSON.stringify(listed));
  });
  await new Promise<void>((resolve) => hub.listen(0, 'localhost', resolve));
});
afterAll(() => void hub.close());
beforeEach(() => {
  [files, refuse, requests, said] = [MODEL, () => undefined, [], []];
  home = mkdtempSync(path.join(tmpdir(), 'heliotrope-hub-'));
  vi.stubEnv('HELIOTROPE_HOME', home);
});
afterEach(() => {
  vi.unstubAllEnvs();
  rmSync(home, { recursive: true });
});

/** @returns the files that the model's folder holds afterwards */
async function fetched(name = 'sun/small', variables: NodeJS.ProcessEnv = {}): Promise<Files> {
  const HF_ENDPOINT = `https://localhost:${(hub.address() as AddressInfo).port}`;
  const environment = { HF_ENDPOINT, HF_HOME: path.join(home, 'hf'), ...variables };
  await fetchHubModel(`hf://${name}`, { ca, environment, say: (sentence) => said.push(sentence) });
  const place = placeOfModel(`hf://${name}`, '');
  return Object.fromEntries(readdirSync(place).map((file) => [file, readFileSync(path.join(place, file), 'utf8')]));
}

function write(file: string, content: string): string {
  mkdirSync(path.dirname(path.join(home, file)), { recursive: true });
  writeFileSync(path.join(home, file), content);
  return path.join(home, file);
}

const downloads = (): readonly string[] =>
  requests.filter(({ url }) => url.includes('/resolve/')).map(({ url }) => path.basename(url));

describe('the name of a Hub model', () => {
  it.each([
    ['gpt2', 'openai-community/gpt2'],
    ['distilgpt2@v1', 'distilbert/distilgpt2@v1'],
    ['hf://bert-base-uncased', 'bert-base-uncased'],
    ['sun/small@refs/pr/3', 'sun/small@refs/pr/3'],
    ['https://huggingface.co/gpt2/tree/main', 'openai-community/gpt2'],
    ['https://huggingface.co/sun/small?library=transformers#usage', 'sun/small'],
    ['https://huggingface.co/sun/small/tree/main/', 'sun/small'],
    ['https://huggingface.co/sun/small/tree/refs%2Fpr%2F3', 'sun/small@refs/pr/3'],
    ['https://huggingface.co/sun/small/blob/v2/config.json', 'sun/small@v2'],
    ['https://hf.co/sun/small/resolve/main/model.safetensors?download=true', 'sun/small'],
    ['huggingface.co/sun/small', 'sun/small'],
    ['my-folder', undefined],
    ['sun/small@refs/../../x', undefined],
  ])('%s means %s', (given, name) => {
    expect(hubNameOf(resolveModelName(given, home))).toBe(name);
  });

  it.each([
    ['sun/small/tree/main/checkpoint-5', 'in a subfolder'],
    ['sun/small/blob/main/onnx/config.json', 'in a subfolder'],
    ['datasets/sun/texts', 'not the page of a model'],
    ['sun/small/discussions/3', '@refs/pr/NUMBER'],
  ])('is not guessed from the page %s', (page, message) => {
    expect(() => resolveModelName(`https://huggingface.co/${page}`, home)).toThrow(message);
  });

  it('keeps revisions and names without an owner in folders of their own', async () => {
    expect(await fetched('sun/small@refs/pr/3')).toEqual(MODEL);
    expect(requests[0]!.url).toBe('/api/models/sun/small/tree/refs%2Fpr%2F3');
    expect(requests[1]!.url).toBe('/sun/small/resolve/refs%2Fpr%2F3/config.json');
    for (const other of ['sun/small', 'sun/small@refs', 'sun'])
      expect(existsSync(placeOfModel(`hf://${other}`, '')), other).toBe(false);
  });
});

describe('the shards of a Hub model', () => {
  const index = (...shards: string[]) => ({
    'model.safetensors.index.json': JSON.stringify({ weight_map: { ...shards } }),
  });

  it.each([
    ['model-00001-of-000002.safetensors', 'model-00002-of-000002.safetensors'],
    ['model.safetensors-00001-of-00002.safetensors', 'model.safetensors-00002-of-00002.safetensors'],
  ])('are those that its index names: %s', async (first, second) => {
    const needed = { 'config.json': CONFIG, ...index(first, second), [first]: 'one', [second]: 'two' };
    files = { ...needed, 'model-00001-of-00009.safetensors': 'left over', 'consolidated.safetensors': 'all' };
    expect(await fetched()).toEqual(needed);
  });

  it('must all be there, unless a single file replaces them', async () => {
    files = { 'config.json': CONFIG, ...index('a.safetensors', 'b.safetensors'), 'a.safetensors': 'one' };
    await expect(fetched()).rejects.toThrow('lacks "b.safetensors"');
    files = { ...files, ...MODEL };
    expect(await fetched()).toEqual(MODEL);
  });
});

describe('a refusal by the Hub', () => {
  const gated = { 'x-error-code': 'GatedRepo' };

  it.each<[string, string, Refusal, string | undefined, RegExp]>([
    ['a gated model', '/resolve/', [401, gated], undefined, /is gated, and you are not logged in.*Accept its terms at/],
    ['missing approval', '/resolve/', [403, gated], 'mine', /your token has no access.*Request access at .*sun\/small/],
    ['a private model', '/api/', [401], undefined, /not found on the Hub.*If the model is private, log in/],
    ['a wrong revision', '/api/', [404, { 'x-error-code': 'RevisionNotFound' }], undefined, /has no revision main/],
    ['a long rate limit', '/api/', [429, { ratelimit: '"api";r=0;t=900' }], undefined, /rate limit.*again in 900 s/],
    ['an outage', '/api/', [503], undefined, /the Hub does not respond.*HTTP 503/],
  ])('explains %s', async (_, route, refusal, HF_TOKEN, message) => {
    refuse = (url) => (url.includes(route) ? refusal : undefined);
    await expect(fetched('sun/small', { HF_TOKEN })).rejects.toThrow(message);
  });

  it('at the rate limit is retried after a wait, at most three times', async () => {
    refuse = () => [429, { 'retry-after': '0' }];
    await expect(fetched()).rejects.toThrow('HTTP 429');
    expect(requests).toHaveLength(4);
    refuse = () => (requests.length % 2 === 1 ? [429, { 'retry-after': '0' }] : undefined);
    expect(await fetched()).toEqual(MODEL);
    expect(said).toContain("the Hub's rate limit is reached; waiting 0 s");
  });
});

describe('the token for the Hub', () => {
  it('is from the environment, or else from `hf auth login`', async () => {
    write('hf/token', 'stored\n');
    write(
      'hf/stored_tokens',
      '[own]\nhf_token = stored\n\n[oauth-work]\nhf_token = of-work\nexpires_at = 4102444800\n',
    );
    const cases: [NodeJS.ProcessEnv, string | undefined][] = [
      [{}, 'stored'],
      [{ HF_TOKEN: 'given' }, 'given'],
      [{ HF_TOKEN_PATH: write('elsewhere', 'other') }, 'other'],
      [{ HF_HOME: '', XDG_CACHE_HOME: path.dirname(path.dirname(write('xdg/huggingface/token', 'xdg'))) }, 'xdg'],
      [{ HF_HUB_DISABLE_IMPLICIT_TOKEN: '1' }, undefined],
      [{ HF_PROFILE: 'work', HF_TOKEN: 'given' }, 'of-work'],
      [{ HF_PROFILE: 'unknown' }, undefined],
    ];
    for (const [i, [variables, token]] of cases.entries()) {
      await fetched(`sun/model-${i}`, variables);
      expect(requests.at(-1)!.token).toBe(token);
    }
  });

  it('is dropped when the stored one has expired, and is an error when it was given', async () => {
    const invalid = { 'x-error-message': 'Invalid credentials in Authorization header' };
    refuse = (_, token) => (token === undefined ? undefined : [401, invalid]);
    await expect(fetched('sun/small', { HF_TOKEN: 'wrong' })).rejects.toThrow('the Hub rejects your token');
    write('hf/token', 'expired');
    expect(await fetched()).toEqual(MODEL);
    expect(said.join()).toContain('continuing without it');
  });
});

describe('the Hugging Face cache', () => {
  /** @param damaged a file whose blob has wrong content of the right size */
  function cache(cached: Files, { repo = 'sun--small', damaged = '' } = {}): void {
    const folder = `hf/hub/models--${repo}`;
    write(`${folder}/refs/main`, COMMIT);
    const snapshot = path.join(home, folder, 'snapshots', COMMIT);
    mkdirSync(snapshot, { recursive: true });
    for (const [name, content] of Object.entries(cached)) {
      write(`${folder}/blobs/${hashOf(name, content)}`, name === damaged ? content.toUpperCase() : content);
      symlinkSync(`../../blobs/${hashOf(name, content)}`, path.join(snapshot, name));
    }
  }

  it('avoids every download whose hash it has, and may be cleared afterwards', async () => {
    cache({ ...MODEL, 'tokenizer.json': '[]' }, { repo: 'gpt2' });
    await fetched('openai-community/gpt2');
    expect(downloads()).toEqual(['tokenizer.json']);
    rmSync(path.join(home, 'hf'), { recursive: true });
    expect(await fetched('openai-community/gpt2')).toEqual(MODEL);
  });

  it('is not trusted with a damaged file, online or offline', async () => {
    cache(MODEL, { damaged: 'model.safetensors' });
    await expect(fetched('sun/small', { HF_HUB_OFFLINE: '1' })).rejects.toThrow('offline mode');
    expect(said.join()).toContain('has a damaged model.safetensors');
    expect(await fetched()).toEqual(MODEL);
    expect(downloads()).toEqual(['model.safetensors']);
  });

  it('serves in offline mode without a request, by branch or by commit', async () => {
    cache(MODEL);
    for (const name of ['sun/small', `sun/small@${COMMIT}`])
      expect(await fetched(name, { HF_HUB_OFFLINE: 'true' })).toEqual(MODEL);
    await expect(fetched('sun/small@other', { HF_HUB_OFFLINE: '1' })).rejects.toThrow('hf download sun/small');
    expect(requests).toEqual([]);
  });

  it('serves when the Hub is down, and says so', async () => {
    cache(MODEL);
    refuse = () => [503];
    expect(await fetched()).toEqual(MODEL);
    expect(said.join()).toContain('which may be older');
  });

  it.each(['tokenizer.json', 'model.safetensors'])('does not serve alone when it lacks %s', async (missing) => {
    cache(Object.fromEntries(Object.entries(MODEL).filter(([name]) => name !== missing)));
    refuse = () => [503];
    await expect(fetched()).rejects.toThrow('the Hub does not respond');
    expect(existsSync(placeOfModel('hf://sun/small', ''))).toBe(false);
  });
});
