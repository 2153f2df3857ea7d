import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { findData } from '../../../src/coordinator/config/draft/find-data.ts';
import { folderWith } from '../../fixtures/images/files.ts';

it.each([
  [['chats', 'test'], ['chats']],
  [['chats', 'chats_val', 'eval/a'], ['chats']],
  [
    ['chats', 'test-drive'],
    ['chats', 'test-drive'],
  ],
  [['test'], ['test']],
])('of the files %j, trains on %j', async (names, expected) => {
  const files = names.map((name) => [`${name}.jsonl`, '{"prompt": "Sun?", "completion": " Yes."}\n'.repeat(20)]);
  const folder = folderWith(mkdtempSync(path.join(tmpdir(), 'heliotrope-find-')), Object.fromEntries(files));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const { sets, skipped } = await findData(folder, path.join(folder, 'runs'));
  expect(sets[0].files.map((file) => path.basename(file, '.jsonl'))).toEqual(expected);
  expect([...skipped, ...(sets[0].validation ?? [])]).toHaveLength(names.length - expected.length);
});
