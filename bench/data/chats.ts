import { execFileSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import type { Conversation } from '../../src/data/chat/conversation.ts';
import { withEncodedChats } from '../../src/data/chat/encode-chat.ts';
import { idOf } from '../../src/data/token-stream.ts';
import { fetchHubTokenizer } from '../../src/hub/model.ts';
import { loadFolderTokenizer } from '../../src/ml/models/tokenizer-files.ts';
import { type Figure, median } from '../common/figures.ts';
import { findPyTorch } from '../common/pytorch.ts';
import type { BenchOptions } from '../common/sections.ts';

/** Chat encoding against `apply_chat_template`, on one thread each. Only our side also computes loss masks. */

const MODEL = 'HuggingFaceTB/SmolLM2-135M-Instruct';
const NOVELS = ['persuasion.txt', 'emma.txt'];
/** Exchanges per conversation, by figure. */
const SHAPES = { chats: 5, 'single-chats': 1, 'long-chats': 100 } as const;
const WORDS = { user: 25, assistant: 100 } as const;

interface Timed {
  readonly cpuS: number;
  /** Shows that both sides gave the same tokens. */
  readonly idSum: number;
  readonly tokens: number;
}

function conversations(exchanges: number, each: number): readonly Conversation[] {
  const read = (name: string): string =>
    readFileSync(path.resolve(import.meta.dirname, '../../data/austen', name), 'utf8');
  const words = NOVELS.map(read).join(' ').split(/\s+/);
  let at = 0;
  const message = (_: unknown, i: number) => {
    const role = i % 2 === 0 ? 'user' : 'assistant';
    at = (at + WORDS[role]) % (words.length - WORDS.assistant);
    return { role, content: words.slice(at, at + WORDS[role]).join(' ') };
  };
  return Array.from({ length: exchanges / each }, () => ({ messages: Array.from({ length: 2 * each }, message) }));
}

/** Each round loads the tokenizer again, so that its word cache starts empty. */
function ours(folder: string, chats: readonly Conversation[]): Timed {
  const { tokenizer } = loadFolderTokenizer(folder);
  const records = chats.map((conversation) => ({ conversation, source: 'bench' }));
  const before = process.cpuUsage();
  const ids = Array.from(withEncodedChats(tokenizer, records), ([, encoded]) => encoded![0]!);
  const { user, system } = process.cpuUsage(before);
  const all = ids.flat();
  return { cpuS: (user + system) / 1e6, tokens: all.length, idSum: all.reduce((sum, id) => sum + idOf(id), 0) };
}

export async function chatFigures({ short }: BenchOptions): Promise<readonly Figure[]> {
  const python = findPyTorch();
  if (python === undefined) throw new Error('The chats section needs transformers: run `npm run pytorch`.');
  const folder = await fetchHubTokenizer(`hf://${MODEL}`);
  const [exchanges, rounds] = [10_000, short ? 1 : 3];
  const sets = Object.values(SHAPES).map((each) => conversations(exchanges, each));
  const scratch = mkdtempSync(path.join(tmpdir(), 'heliotrope-bench-chats-'));
  const results: (readonly (readonly [Timed, Timed])[])[] = [];
  try {
    const file = path.join(scratch, 'chats.json');
    writeFileSync(file, JSON.stringify(sets));
    const env = { ...process.env, TOKENIZERS_PARALLELISM: 'false', TRANSFORMERS_VERBOSITY: 'error' };
    const args = [path.join(import.meta.dirname, 'chats.py'), folder, file];
    for (let round = 0; round < rounds; round++) {
      const theirs: readonly Timed[] = JSON.parse(execFileSync(python, args, { env, encoding: 'utf8' }));
      results.push(sets.map((chats, i) => [ours(folder, chats), theirs[i]!]));
    }
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
  return Object.entries(SHAPES).map(([name, each], i): Figure => {
    const pairs = results.map((round) => round[i]!);
    if (pairs.some(([a, b]) => a.idSum !== b.idSum))
      throw new Error(`The tokens of ${name} differ from transformers'.`);
    const rate = (side: 0 | 1): string =>
      Math.round(median(pairs.map((pair) => pair[side].tokens / pair[side].cpuS))).toLocaleString('en-US');
    const ratio = median(pairs.map(([a, b]) => b.cpuS / a.cpuS));
    return {
      id: `data.${name}.ratio`,
      value: ratio,
      unit: '×',
      target: '≥ 1×',
      met: ratio >= 1,
      note: `${rate(0)} against ${rate(1)} tokens per CPU second; ${each} exchanges each, ${MODEL}, median of ${rounds}`,
    };
  });
}
