/**
 * `npm run bench data -- --only start-up`: how long `heliotrope train` takes with a large file of conversations, until
 * it first prints and until it trains. The model is tiny and has SmolLM2's tokenizer, so the data dominate. Needs Linux.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { appendFileSync, cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fetchHubTokenizer } from '../../src/data/hub/model.ts';
import { ENTRY } from '../../src/util/cli-entry.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import { seededRandom } from '../../src/util/random.ts';
import { QWEN3_8B, syntheticRepository } from '../../test/shared/synthetic-model.ts';
import type { Figure } from '../common/figures.ts';
import { buildDashboard, recordsOf } from '../common/run-folder.ts';
import type { BenchOptions } from '../common/sections.ts';
import { descendantsCpuS } from '../sft/cpu-time.ts';
import { BASE } from '../sft/material.ts';

const TINY: typeof QWEN3_8B = {
  ...QWEN3_8B,
  ...{ hidden_size: 16, intermediate_size: 32, num_hidden_layers: 1, vocab_size: 49_152, tie_word_embeddings: true },
  ...{ num_attention_heads: 2, num_key_value_heads: 2, head_dim: 8 },
};
const CHARS = { user: 250, assistant: 830 } as const;
const TIMEOUT_MS = 1_800_000;
const POLL_MS = 100;

async function writeBase(folder: string): Promise<void> {
  mkdirSync(folder);
  for (const [name, file] of syntheticRepository(TINY))
    writeFileSync(path.join(folder, name), file.subarray(0, file.length));
  const tokenizer = await fetchHubTokenizer(`hf://${BASE}`);
  for (const name of ['tokenizer.json', 'tokenizer_config.json'])
    cpSync(path.join(tokenizer, name), path.join(folder, name), { dereference: true });
}

/** Conversations of two to four exchanges, whose messages are random passages of a novel. */
function writeConversations(file: string, count: number): void {
  const novel = readFileSync(path.join(PACKAGE_FOLDER, 'data/austen/persuasion.txt'), 'utf8').replace(/\s+/g, ' ');
  const random = seededRandom(1);
  const message = (_: unknown, i: number) => {
    const role = i % 2 === 0 ? 'user' : 'assistant';
    const at = random.integer(novel.length - CHARS[role]);
    return { role, content: novel.slice(at, at + CHARS[role]).trim() };
  };
  for (let written = 0; written < count; written++) {
    const messages = Array.from({ length: 2 * (2 + random.integer(3)) }, message);
    appendFileSync(file, `${JSON.stringify({ messages })}\n`);
  }
}

export async function startUpFigures({ short }: BenchOptions): Promise<readonly Figure[]> {
  if (process.platform !== 'linux') throw new Error('The start-up section needs Linux, to count CPU time.');
  const count = short ? 1_000 : 100_000;
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-start-up-'));
  try {
    const file = path.join(folder, 'chats.jsonl');
    await writeBase(path.join(folder, 'base'));
    writeConversations(file, count);
    writeFileSync(path.join(folder, 'run.yaml'), JSON.stringify({ model: './base', data: file, islands: 1 }));
    buildDashboard();
    return await timeStart(folder, `${count} conversations, ${(statSync(file).size / 1e6).toFixed(0)} MB`);
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

async function timeStart(folder: string, data: string): Promise<readonly Figure[]> {
  const [startS, startMs] = [descendantsCpuS(), performance.now()];
  const reached = (id: string, note: string): Figure => ({
    ...{ id: `data.start-up.${id}`, value: descendantsCpuS() - startS, unit: 'CPU s', target: null, met: null },
    note: `${((performance.now() - startMs) / 1_000).toFixed(1)} s of wall time; ${note}`,
  });
  const args = ['--disable-warning=ExperimentalWarning', ENTRY, 'train', 'run.yaml', '--device', 'cpu'];
  const env = { ...process.env, HELIOTROPE_HOME: path.join(folder, 'home'), HELIOTROPE_PYTHON: undefined };
  const train = spawn(process.execPath, args, { cwd: folder, env, stdio: ['ignore', 'ignore', 'pipe'] });
  const closed = once(train, 'close');
  let printed: Figure | undefined;
  train.stderr.setEncoding('utf8').on('data', (text: string) => {
    printed ??= reached('first-output', JSON.stringify(text.trim().split('\n')[0]));
    process.stderr.write(text);
  });
  const trains = (): boolean =>
    recordsOf(path.join(folder, 'runs/run')).some((record) => record.kind === 'phase' && record.phase === 'training');
  try {
    while (!trains()) {
      if ((train.exitCode ?? train.signalCode) !== null) throw new Error('`train` failed; see the error above.');
      if (performance.now() - startMs > TIMEOUT_MS) throw new Error('Timed out before training started.');
      await sleep(POLL_MS);
    }
    return [printed!, reached('training', `${data}; with the first validation`)];
  } finally {
    train.kill();
    await closed;
  }
}
