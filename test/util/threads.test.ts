import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { expect, it, onTestFinished } from 'vitest';
import { ThreadClient } from '../../src/util/threads.ts';

it('a dead thread rejects later calls too, with the cause', async () => {
  const folder = mkdtempSync(path.join(tmpdir(), 'threads-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  writeFileSync(path.join(folder, 'dying.ts'), "throw new Error('no memory');");
  const thread = new ThreadClient(pathToFileURL(path.join(folder, 'dying')), 'merging');
  await expect(thread.call('first', [])).rejects.toThrow('The merging thread ended: no memory.');
  await thread.end();
  await expect(thread.call('later', [])).rejects.toThrow('The merging thread ended: no memory.');
});
