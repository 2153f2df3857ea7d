import { execFileSync, spawn } from 'node:child_process';
import { existsSync, lstatSync, mkdtempSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { makeFolder, writeFileAtomic } from '../../src/util/files.ts';

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-files-'));
const FILES = path.resolve(import.meta.dirname, '../../src/util/files.ts');

describe.skipIf(process.platform === 'win32')('writing a file', () => {
  it('does not replace a pipe, or a link such as /dev/stdout', () => {
    const [pipe, link] = [path.join(folder, 'pipe'), path.join(folder, 'stdout')];
    execFileSync('mkfifo', [pipe]);
    symlinkSync('/proc/self/fd/1', link);
    for (const file of [pipe, link]) expect(() => writeFileAtomic(file, 'text')).toThrow(/is a device or a pipe/);
    expect([lstatSync(pipe).isFIFO(), lstatSync(link).isSymbolicLink()]).toEqual([true, true]);
  });

  it('replaces any other link, and leaves its target alone', () => {
    const [target, link] = [path.join(folder, 'target'), path.join(folder, 'link')];
    writeFileSync(target, 'kept');
    symlinkSync(target, link);
    writeFileAtomic(link, 'new');
    expect([readFileSync(target, 'utf8'), readFileSync(link, 'utf8')]).toEqual(['kept', 'new']);
  });
});

describe('making folders', () => {
  it('creates parent folders and accepts an existing one', () => {
    const deep = path.join(folder, 'a/b/c');
    makeFolder(deep);
    makeFolder(deep);
    expect(existsSync(deep)).toBe(true);
  });

  it('throws the system error if a folder cannot be created', () => {
    writeFileSync(path.join(folder, 'file'), '');
    expect(() => makeFolder(path.join(folder, 'file/inside'))).toThrow(/ENOTDIR/);
  });

  it('lets several processes create the same folders concurrently', async () => {
    // All processes start at the same moment and create fifty nested folders.
    const script = `
      import { makeFolder } from ${JSON.stringify(FILES)};
      while (Date.now() < Number(process.argv[1])) {}
      for (let i = 0; i < 50; i++) makeFolder(${JSON.stringify(folder)} + '/race' + i + '/x/y/z');`;
    const moment = String(Date.now() + 1_500);
    const statuses = await Promise.all(
      [1, 2, 3].map(
        () =>
          new Promise((resolve) => {
            const child = spawn(process.execPath, ['--input-type=module', '-e', script, moment], {
              stdio: ['ignore', 'ignore', 'inherit'],
            });
            child.once('exit', resolve);
          }),
      ),
    );
    expect(statuses).toEqual([0, 0, 0]);
  });
});
