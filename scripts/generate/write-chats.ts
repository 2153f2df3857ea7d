/**
 * Writes examples/chats.jsonl: the first definitions of data/wordnet/train.jsonl, each as a question and its answer.
 * The definitions and categories are WordNet's, under data/wordnet/LICENSE.
 *
 * Usage: node scripts/generate/write-chats.ts
 */
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';

/** Few enough that the README's fine-tune takes minutes on a CPU. */
const CONVERSATIONS = 64;
const ROOT = path.resolve(import.meta.dirname, '../..');

export function conversationOf(line: string): string {
  const { prompt, completion }: { prompt: string; completion: string } = JSON.parse(line);
  const messages = [
    { role: 'user', content: `Classify: ${prompt.replace(/\. Category:$/, '')}` },
    { role: 'assistant', content: `Category:${completion}` },
  ];
  return `${JSON.stringify({ messages })}\n`;
}

if (import.meta.main) {
  const lines = readFileSync(path.join(ROOT, 'data/wordnet/train.jsonl'), 'utf8').split('\n', CONVERSATIONS);
  writeFileSync(path.join(ROOT, 'examples/chats.jsonl'), lines.map(conversationOf).join(''));
}
