import { spawn } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { lockSite } from '../../../src/energy/provider/site-lock.ts';

let folder: string;
beforeEach(() => {
  folder = mkdtempSync(path.join(tmpdir(), 'site-lock-'));
});
afterEach(() => rmSync(folder, { recursive: true }));

it('allows one island per home, and the next one after it exits for any reason', async () => {
  const source = `import { lockSite } from ${JSON.stringify(path.resolve('src/energy/provider/site-lock.ts'))};
const unlock = lockSite(${JSON.stringify(folder)});
console.log('locked'); setTimeout(unlock, 60_000);`;
  const other = spawn(
    process.execPath,
    ['--disable-warning=ExperimentalWarning', '--input-type=module', '-e', source],
    {
      stdio: ['ignore', 'pipe', 'inherit'],
    },
  );
  const ended = new Promise((resolve) => other.once('exit', resolve));
  await new Promise((resolve) => other.stdout.once('data', resolve));
  try {
    expect(() => lockSite(folder)).toThrow(/Another island is already using the site in /);
  } finally {
    other.kill('SIGKILL');
    await ended;
  }
  const unlock = lockSite(folder);
  expect(() => lockSite(folder, 'Stop it, and uninstall again.')).toThrow(/Stop it, and uninstall again/);
  unlock();
  lockSite(folder)();
});
