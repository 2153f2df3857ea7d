/**
 * Writes test/fixtures/releases/COMMIT/features.tar.gz with a released commit's own commands: an interrupted RL run, an
 * interrupted streamed run, an upload, and an island's cache of base models. From 0.5.0 on, a second cache has a base
 * that was quantized while it arrived. All keys in it are throwaway.
 *
 * Usage: node scripts/generate/write-release-features.ts COMMIT
 */
import { globSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { contentHash } from '../../src/exchange/protocol/hash.ts';
import type * as Cache from '../../src/island/node/storage/base-cache.ts';
import type * as Files from '../../src/island/node/storage/base-file.ts';
import { layOutSafetensors } from '../../src/ml/tensor/safetensors-layout.ts';
import { inMemory } from '../../src/ml/tensor/tensor-source.ts';
import type { CliProcess } from '../../test/compat/cli-process.ts';
import { joinCommands, NOVEL, RUN_FILES, type RunName, startNovelHub } from '../../test/compat/feature-runs.ts';
import { NF4, originalValues, SHAPES } from '../../test/compat/quantized-base.ts';
import { writeTinyBase } from '../../test/ml/models/tiny-base.ts';
import { Writer } from './release-writer.ts';

const writer = new Writer(process.argv[2]!);

/** @returns the host, then its islands */
async function serveWithIslands(
  name: RunName,
  environment?: NodeJS.ProcessEnv,
): Promise<[CliProcess, ...CliProcess[]]> {
  const file = writer.write(`${name}.yaml`, JSON.stringify({ name, ...RUN_FILES[name] }));
  const host = writer.start(['serve', file, '--port', '0', '--no-lan', '--jsonl'], environment);
  return [host, ...joinCommands(name, await host.link()).map((command) => writer.start(command))];
}

/** Stops a run at its first checkpoint. @returns its summary and its invitation */
async function interrupt(name: RunName, environment?: NodeJS.ProcessEnv): Promise<object> {
  const [host, ...islands] = await serveWithIslands(name, environment);
  await host.prints(/"kind":"checkpoint"/);
  await host.stop('SIGINT');
  await Promise.all(islands.map((island) => island.stop('SIGINT')));
  const summary = writer.readJson(`runs/${name}/summary.json`);
  if (summary.status !== 'interrupted') throw new Error(`The ${name} run ended before it was interrupted. Try again.`);
  return { summary, link: await host.link() };
}

async function upload(name: string, body: string): Promise<object> {
  const host = writer.start(['serve', '--port', '0', '--no-lan', '--runs', 'app']);
  const origin = await host.prints(/(http:\/\/(?:127\.0\.0\.1|localhost):\d+)/);
  const { token } = await writer.json(['token', 'create', '--name', 'fixture', '--role', 'operator', '--runs', 'app']);
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/octet-stream' };
  const response = await fetch(`${origin}/v1/files?path=${encodeURIComponent(name)}`, { method: 'PUT', headers, body });
  if (!response.ok) throw new Error(`The upload failed: ${await response.text()}`);
  await host.stop('SIGINT');
  return { name };
}

/**
 * Downloads a base into the cache in `quantized/`. An island quantizes only a base of 16 MiB or more, and only for
 * PyTorch, so the release's download code gets a synthetic base that compresses well. @returns the host's offer
 */
async function cacheQuantizedBase(): Promise<object> {
  const { BaseCache } = await writer.load<typeof Cache>('src/island/node/storage/base-cache.ts');
  const { BaseFiles } = await writer.load<typeof Files>('src/island/node/storage/base-file.ts');
  const tensors = Object.entries(SHAPES).map(
    ([name, shape]) => [name, inMemory(shape, originalValues(shape))] as const,
  );
  const original = layOutSafetensors(new Map(tensors)).subarray(0, Infinity);
  const offer = { hash: await contentHash(original), bytes: original.length };
  const bases = new BaseFiles(new BaseCache(path.join(writer.folder, 'quantized')));
  const download = (await bases.expect(offer, new AbortController().signal, NF4))!;
  download.set(original, 0);
  download.checked(offer.hash);
  bases.close();
  return offer;
}

const { hub, environment } = await startNovelHub(readFileSync(NOVEL, 'utf8'), writer.folder);
try {
  const prompts = Array.from({ length: 40 }, (_, i) => `${JSON.stringify({ prompt: `item ${i}`, answer: 7 })}\n`);
  writer.write('prompts.jsonl', prompts.join(''));
  const uploaded = await upload('prompts (ü).jsonl', prompts.join(''));
  writeTinyBase('llama', path.join(writer.folder, 'base'));
  await Promise.all((await serveWithIslands('lora')).map((each) => each.succeeds()));
  const { bases } = await writer.json(['cache']);
  const [rl, streamed] = [await interrupt('rl'), await interrupt('streamed', environment)];
  writer.remove('hub.pem', 'runs/lora', ...globSync('runs/.secrets/lora-*', { cwd: writer.folder }));
  const cached = bases.map(({ hash, bytes }: { hash: string; bytes: number }) => ({ hash, bytes }));
  const quantized = writer.release.hasBackups ? await cacheQuantizedBase() : undefined;
  await writer.pack('features.tar.gz', { rl, streamed, uploaded, bases: cached, quantized });
} finally {
  hub.close();
  await writer.close();
}
