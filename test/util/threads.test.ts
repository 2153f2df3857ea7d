import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { expect, it, onTestFinished } from 'vitest';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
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

it('stops waiting for a native call that hangs, and terminates the thread once the call returns', async () => {
  const folder = mkdtempSync(path.join(tmpdir(), 'threads-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  writeFileSync(
    path.join(folder, 'hanging.ts'),
    `import { parentPort } from 'node:worker_threads';
    import { callNative } from '${pathToFileURL(path.join(PACKAGE_FOLDER, 'src/util/native-calls.ts'))}';
    parentPort.on('message', ({ args: [state] }) => {
      setInterval(() => Atomics.add(state, 1, 1), 1);
      void callNative(async () => {
        while (Atomics.load(state, 0) === 0) await new Promise((resolve) => setTimeout(resolve, 1));
      });
    });`,
  );
  const state = new Int32Array(new SharedArrayBuffer(8));
  const [RELEASED, TICKS] = [0, 1];
  const thread = new ThreadClient(pathToFileURL(path.join(folder, 'hanging')), 'engine');
  const call = thread.call('hang', [state]).catch((error: Error) => error.message);
  await expect.poll(() => Atomics.load(state, TICKS)).toBeGreaterThan(0);
  await thread.end(20);
  expect(await call).toContain('a native call did not return');
  Atomics.store(state, TICKS, 0);
  await expect.poll(() => Atomics.load(state, TICKS)).toBeGreaterThan(0);
  Atomics.store(state, RELEASED, 1);
  await expect.poll(() => Atomics.exchange(state, TICKS, 0)).toBe(0);
});
