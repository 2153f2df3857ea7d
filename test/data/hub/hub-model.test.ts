import { createHash } from 'node:crypto';
import { existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer, type Server } from 'node:https';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { generate } from 'selfsigned';
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { engineArgumentsFor } from '../../../src/api/train.ts';
import { modelChain } from '../../../src/coordinator/config/model-chain.ts';
import { fetchHubModel, hubNameOf, placeOfModel, resolveModelName } from '../../../src/data/hub/model.ts';

/** A mock of the Hugging Face Hub: it serves small files, and redirects large ones to a second server. */

const home = mkdtempSync(path.join(tmpdir(), 'heliotrope-hub-'));
const config = Buffer.from(
  JSON.stringify({
    ...{ model_type: 'llama', hidden_size: 8, intermediate_size: 8, num_hidden_layers: 1, num_attention_heads: 1 },
    ...{ vocab_size: 16, max_position_embeddings: 16, rms_norm_eps: 1e-5 },
  }),
);
const bert = Buffer.from('{"model_type": "bert"}');
const gemma = Buffer.from(config.toString().replace('llama', 'gemma'));
const adapter = Buffer.from('{"peft_type": "LORA", "base_model_name_or_path": "sun/small"}');
const [TOOL_USE, template] = ['additional_chat_templates/tool_use.jinja', Buffer.from('{{ tools }}')];
const weights = Buffer.alloc(200_000, 7);
const hashOfBlob = (content: Buffer): string =>
  createHash('sha1').update(`blob ${content.length}\0`).update(content).digest('hex');
const gitHash = hashOfBlob(config);
const sha256 = createHash('sha256').update(weights).digest('hex');
const file = (name: string, content: Buffer, oid: string, lfs?: string) => ({
  type: 'file',
  path: name,
  size: content.length,
  oid,
  ...(lfs === undefined ? {} : { lfs: { oid: lfs, size: content.length, pointerSize: 134 } }),
});
const LISTS: Readonly<Record<string, unknown>> = {
  'sun/small': [
    file('config.json', config, gitHash),
    file('README.md', config, gitHash),
    file('model.safetensors', weights, 'a'.repeat(40), sha256),
    file('consolidated.safetensors', weights, 'a'.repeat(40), sha256),
    { type: 'directory', path: 'onnx', size: 0, oid: 'b'.repeat(40) },
  ],
  'sun/pickled': [file('config.json', config, gitHash), file('pytorch_model.bin', weights, 'c'.repeat(40), sha256)],
  'sun/damaged': [
    file('config.json', config, '0'.repeat(40)),
    file('model.safetensors', weights, 'a'.repeat(40), sha256),
  ],
  'sun/endless': [
    file('config.json', config, gitHash),
    { ...file('model.safetensors', weights, 'a'.repeat(40), sha256), size: 1e15 },
  ],
  'sun/sly': [
    file('../../outside.json', config, gitHash),
    file('config.json', config, gitHash),
    file('model.safetensors', weights, 'a'.repeat(40), sha256),
  ],
  'sun/bert': [file('config.json', bert, hashOfBlob(bert)), file('model.safetensors', weights, 'a'.repeat(40), sha256)],
  'sun/gemma': [
    file('config.json', gemma, hashOfBlob(gemma)),
    file('model.safetensors', weights, 'a'.repeat(40), sha256),
  ],
  'sun/adapter': [
    file('adapter_config.json', adapter, hashOfBlob(adapter)),
    file('adapter_model.safetensors', weights, 'a'.repeat(40), sha256),
  ],
  'sun/tools': [
    file('config.json', config, gitHash),
    file('model.safetensors', weights, 'a'.repeat(40), sha256),
    { type: 'directory', path: 'additional_chat_templates', size: 0, oid: 'b'.repeat(40) },
  ],
  'sun/bare': [file('model.safetensors', weights, 'a'.repeat(40), sha256)],
  'sun/odd': { error: 'maintenance' },
};

let [hub, store]: Server[] = [];
let [ca, asked]: [string, string[]] = ['', []];
let cuts = 0;
const origin = (server: Server | undefined): string => `https://localhost:${(server!.address() as AddressInfo).port}`;

beforeAll(async () => {
  const { private: key, cert } = await generate([{ name: 'commonName', value: 'localhost' }], {
    extensions: [{ name: 'subjectAltName', altNames: [{ type: 2, value: 'localhost' }] }],
  });
  ca = cert;
  hub = createServer({ key, cert }, ({ url = '', headers }, response) => {
    asked.push(`${url} ${headers.authorization ?? ''}`.trim());
    const [, name] = /^\/api\/models\/([^/]+\/[^/]+)\/tree\/main$/.exec(url) ?? [];
    if (name !== undefined && LISTS[name] !== undefined) return response.end(JSON.stringify(LISTS[name]));
    if (url.endsWith('/tree/main/additional_chat_templates'))
      return response.end(JSON.stringify([file(TOOL_USE, template, hashOfBlob(template))]));
    if (url.endsWith(TOOL_USE)) return response.end(template);
    if (url.endsWith('.safetensors')) return response.writeHead(302, { location: `${origin(store)}/weights` }).end();
    if (url.endsWith('/adapter_config.json')) return response.end(adapter);
    if (url.endsWith('/config.json'))
      return response.end(url.includes('bert') ? bert : url.includes('gemma') ? gemma : config);
    return response.writeHead(name === 'sun/gated' ? 401 : 404).end();
  });
  store = createServer({ key, cert }, ({ url, headers }, response) => {
    asked.push(`store ${url} ${headers.range ?? ''} ${headers.authorization ?? ''}`.trim());
    const from = Number(/^bytes=(\d+)-$/.exec(headers.range ?? '')?.[1] ?? 0);
    const range = { 'content-range': `bytes ${from}-${weights.length - 1}/${weights.length}` };
    response.writeHead(from > 0 ? 206 : 200, from > 0 ? range : {});
    if (cuts-- <= 0) return response.end(weights.subarray(from));
    return response.write(weights.subarray(from, from + 70_000), () => response.destroy());
  });
  for (const server of [hub, store]) await new Promise<void>((resolve) => server.listen(0, 'localhost', resolve));
});
afterAll(() => {
  hub?.close();
  store?.close();
  vi.unstubAllEnvs();
  rmSync(home, { recursive: true, force: true });
});
let number = 0;
beforeEach(() => {
  asked = [];
  cuts = 0;
  vi.stubEnv('HELIOTROPE_HOME', path.join(home, String(number++)));
});

const fetched = (name: string, more: object = {}): Promise<void> =>
  fetchHubModel(`hf://${name}`, {
    say: () => {},
    ca,
    ...more,
    environment: { HF_ENDPOINT: `${origin(hub)}/`, HF_TOKEN: 'secret' },
  });

describe('a model of the Hub', () => {
  it('may be an adapter of another one', async () => {
    await fetched('sun/adapter');
    const places = ['hf://sun/adapter', 'hf://sun/small'].map((name) => placeOfModel(name, ''));
    expect(readFileSync(path.join(places[0]!, 'adapter_model.safetensors')).equals(weights)).toBe(true);
    expect(modelChain(places[0]!)).toEqual(places);
  });

  it('comes with its named chat templates', async () => {
    await fetched('sun/tools');
    expect(readFileSync(path.join(placeOfModel('hf://sun/tools', ''), TOOL_USE))).toEqual(template);
  });

  it('is downloaded once, with its config and tokenizer', async () => {
    await fetched('sun/small');
    const place = placeOfModel('hf://sun/small', '/elsewhere');
    expect(readdirSync(place).toSorted()).toEqual(['config.json', 'model.safetensors']);
    expect(readFileSync(path.join(place, 'model.safetensors'))).toEqual(weights);
    // The token is for the Hub alone.
    expect(asked.filter((line) => line.includes('secret')).every((line) => !line.startsWith('store'))).toBe(true);
    expect(asked.filter((line) => line.includes('secret'))).toHaveLength(3);
    asked = [];
    await fetched('sun/small');
    expect(asked).toEqual([]);
  });

  it('is downloaded once for two concurrent callers', async () => {
    const said: string[] = [];
    const say = (sentence: string): void => void said.push(sentence);
    await Promise.all([fetched('sun/small', { say }), fetched('sun/small', { say })]);
    expect(asked.filter((line) => line.startsWith('store'))).toHaveLength(1);
    expect(said).toContain('another process is fetching sun/small; waiting for it');
  });

  it('with an unsupported architecture is downloaded for an external run', async () => {
    await expect(fetched('sun/bert', { isExternal: true })).resolves.toBeUndefined();
  });

  it('resumes an interrupted download', async () => {
    cuts = 1;
    await fetched('sun/small');
    expect(asked.filter((line) => line.startsWith('store'))).toEqual([
      'store /weights',
      expect.stringMatching(/^store \/weights bytes=\d+-$/),
    ]);
  });

  it('is downloaded again if it changed during an interruption, even with the same file sizes', async () => {
    const part = `${placeOfModel('hf://sun/small', '')}.part`;
    mkdirSync(part, { recursive: true });
    writeFileSync(path.join(part, 'config.json'), Buffer.alloc(config.length));
    writeFileSync(path.join(part, 'model.safetensors'), Buffer.alloc(weights.length));
    await fetched('sun/small');
    expect(readFileSync(path.join(placeOfModel('hf://sun/small', ''), 'config.json'))).toEqual(config);
    expect(readFileSync(path.join(placeOfModel('hf://sun/small', ''), 'model.safetensors'))).toEqual(weights);
  });

  it.each<[string, RegExp]>([
    ['sun/nothing', /sun\/nothing is not a local folder, and is not found on the Hub \(HTTP 404\)\./],
    ['sun/gated', /HTTP 401/],
    ['sun/pickled', /has no model\.safetensors/],
    ['sun/damaged', /does not match its hash/],
    ['sun/endless', /GB, more than is free on the disk/],
    ['sun/bert', /model_type is "bert"/],
    ['sun/bare', /has no config\.json/],
    ['sun/odd', /did not return a file list/],
  ])('that cannot be used is refused and leaves no folder: %s', async (name, message) => {
    await expect(fetched(name)).rejects.toThrow(message);
    expect(existsSync(placeOfModel(`hf://${name}`, ''))).toBe(false);
  });

  it.each(['http://localhost:1', 'nonsense'])('is not requested from the endpoint %s', async (HF_ENDPOINT) => {
    const asked = fetchHubModel('hf://sun/small', { environment: { HF_ENDPOINT } });
    await expect(asked).rejects.toThrow(/cannot be fetched from HF_ENDPOINT .*Set it to a URL that starts with https/);
  });

  it('puts no file outside of its folder', async () => {
    await fetched('sun/sly');
    expect(readdirSync(placeOfModel('hf://sun/sly', '')).toSorted()).toEqual(['config.json', 'model.safetensors']);
  });

  it('is named OWNER/NAME, unless a local folder has that name', () => {
    mkdirSync(path.join(home, 'own/model'), { recursive: true });
    expect(resolveModelName('own/model', home)).toBe('own/model');
    expect(resolveModelName('Qwen/Qwen3-0.6B', home)).toBe('hf://Qwen/Qwen3-0.6B');
    expect(resolveModelName('sun/small@v1.0', home)).toBe('hf://sun/small@v1.0');
    expect(resolveModelName('https://huggingface.co/Qwen/Qwen3-0.6B/', home)).toBe('hf://Qwen/Qwen3-0.6B');
    for (const folder of ['./own', '../a/b', '/a/b', 'a', 'a/b/c', '.a/b', 'a/..', 'a/b@../c'])
      expect([folder, resolveModelName(folder, home)]).toEqual([folder, folder]);
    expect(hubNameOf('hf://../../etc')).toBeUndefined();
  });
});

it.each([
  ['gemma', '5.15.0', true],
  ['gemma', '5.9.1', true],
  ['gemma', '5.27.0', false],
  ['small', '5.15.0', false],
])(
  'before its weights are downloaded, sun/%s with transformers %s is refused: %s',
  async (name, version, isRefused) => {
    const folder = mkdtempSync(path.join(home, 'python-'));
    mkdirSync(path.join(folder, `transformers-${version}.dist-info`));
    const metadata = `Name: transformers\nVersion: ${version}\n`;
    writeFileSync(path.join(folder, `transformers-${version}.dist-info/METADATA`), metadata);
    writeFileSync(path.join(folder, 'a.txt'), 'text');
    writeFileSync(path.join(folder, 'run.yaml'), `data: a.txt\nislands: 1\nmodel: { base: 'hf://sun/${name}' }`);
    // A local run cannot be given the certificate of this test's Hub.
    vi.stubEnv('NODE_TLS_REJECT_UNAUTHORIZED', '0');
    onTestFinished(() => void vi.stubEnv('NODE_TLS_REJECT_UNAUTHORIZED', undefined));
    const environment = { ...process.env, HF_ENDPOINT: origin(hub), HELIOTROPE_PYTHON: 'python3', PYTHONPATH: folder };
    const context = { environment, notify: () => {}, signal: new AbortController().signal };
    const chosen = engineArgumentsFor(path.join(folder, 'run.yaml'), { device: 'cpu' }, context);
    if (isRefused) await expect(chosen).rejects.toThrow(`needs transformers 5.27 or later, and python3 has ${version}`);
    else await chosen;
    expect(asked.join()).not.toContain('safetensors');
  },
);
