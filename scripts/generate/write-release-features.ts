/**
 * Writes test/fixtures/releases/COMMIT/features.tar.gz with a released commit's own commands: an interrupted RL run, an
 * interrupted streamed run, an upload, and an island's cache of base models. All keys in it are throwaway.
 *
 * Usage: node scripts/generate/write-release-features.ts COMMIT
 */
import { globSync, readFileSync } from 'node:fs';
import path from 'node:path';
import type { CliProcess } from '../../test/compat/cli-process.ts';
import { joinCommands, NOVEL, RUN_FILES, type RunName, startNovelHub } from '../../test/compat/feature-runs.ts';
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
  const { token } = await writer.json(['token', 'make', '--name', 'fixture', '--role', 'operator', '--runs', 'app']);
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/octet-stream' };
  const response = await fetch(`${origin}/v1/files?path=${encodeURIComponent(name)}`, { method: 'PUT', headers, body });
  if (!response.ok) throw new Error(`The upload failed: ${await response.text()}`);
  await host.stop('SIGINT');
  return { name };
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
  await writer.pack('features.tar.gz', { rl, streamed, uploaded, bases: cached });
} finally {
  hub.close();
  await writer.close();
}
