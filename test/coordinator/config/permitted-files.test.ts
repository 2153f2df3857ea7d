import { execFileSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, realpathSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { permittedFiles } from '../../../src/coordinator/config/permitted-files.ts';
import { parseRunFile, resolveJob } from '../../../src/coordinator/config/run-file.ts';
import { namedData } from '../../../src/data/loading/data-access.ts';
import type { Job } from '../../../src/exchange/protocol/run-file/run-file.ts';

/** Paths in a submitted run file are confined to the host's data roots. */

const home = realpathSync(mkdtempSync(path.join(tmpdir(), 'heliotrope-data-')));
afterAll(() => rmSync(home, { recursive: true }));
const at = (...way: readonly string[]): string => path.join(home, ...way);
const put = (...way: readonly string[]): string => {
  mkdirSync(path.dirname(at(...way)), { recursive: true });
  writeFileSync(at(...way), 'text');
  return at(...way);
};
const secret = put('secret', 'diary.txt');
put('open', 'a.txt');
put('open', 'more', 'b.txt');
put('open', 'more', 'c.md');
put('open', 'more', 'd.csv');
put('open', '[x]', 'e.txt');
put('second', 'f.txt');
symlinkSync(secret, at('open', 'link.txt'));
symlinkSync(at('secret'), at('open', 'way'));
mkdirSync(at('open', 'mixed'));
symlinkSync(secret, at('open', 'mixed', 'g.txt'));
symlinkSync(at('second', 'f.txt'), at('open', 'to-second.txt'));

const jobOf = (data: unknown, more: object = {}): Job =>
  resolveJob(
    parseRunFile(JSON.stringify({ data: Array.isArray(data) ? { paths: data } : data, ...more }), 'hostile.yaml'),
    'hostile',
  );
const read = (data: unknown, folders: readonly string[] = [at('open'), at('second')]): readonly string[] => {
  const job = jobOf(data);
  const found = permittedFiles(namedData(job), folders, 'paths' in job.data);
  return found.flatMap(({ files }) => files).map((file) => path.relative(home, file));
};

describe('paths in a submitted run file', () => {
  it.each<[string, unknown, readonly string[]]>([
    ['a relative file path', 'a.txt', ['open/a.txt']],
    ['a folder and its contents', 'more', ['open/more/b.txt', 'open/more/c.md']],
    ['a glob', '**/*.{md,csv}', ['open/more/c.md', 'open/more/d.csv']],
    ['a file of the second folder', ['a.txt', 'f.txt'], ['open/a.txt', 'second/f.txt']],
    ['an absolute path inside', at('open/a.txt'), ['open/a.txt']],
    ['a path that goes out and comes back', '../open/a.txt', ['open/a.txt']],
    ['a symlink from one data root into another', 'to-second.txt', ['second/f.txt']],
    ['a table', { table: 'more/d.csv', target: 'y' }, ['open/more/d.csv']],
    ['images, before their labels', { images: 'a.txt', labels: 'f.txt' }, ['open/a.txt', 'second/f.txt']],
  ])('are read inside the data roots: %s', (_, data, files) => {
    expect(read(data)).toEqual(files);
  });

  it.each<[string, unknown]>([
    ['an absolute path', secret],
    ['path traversal', '../secret/diary.txt'],
    ['a symbolic link to a file outside', 'link.txt'],
    ['a folder behind a symbolic link', 'way'],
    ['a file behind it', 'way/diary.txt'],
    ['a glob behind it', 'way/*.txt'],
    ['a glob that finds a link to the outside', 'mixed/*'],
    ['a folder that contains such a link', 'mixed'],
    ['a glob with path traversal', '*/../../secret/*.txt'],
    ['a glob with path traversal in an alternative', '{..,more}/secret/*.txt'],
    ['a glob with extended patterns', '@(..)/secret/*.txt'],
    ['a glob over everything', '/**/*.txt'],
    ['a sibling folder with the same name prefix', `${at('open')}-not/x.txt`],
    ['one permitted file and one forbidden file', ['a.txt', secret]],
    ['a missing file', 'missing.txt'],
    ['a glob that finds nothing', '*.none'],
    ['a name with a NUL byte', 'a\0.txt'],
    ['a glob with catastrophic backtracking', '*a*b*c*d*e*f*g*h*i*.txt'],
    ['a glob of many alternatives', '{a,b}{a,b}{a,b}.txt'],
    ['a table outside', { table: at('secret', 'x.csv'), target: 'y' }],
    ['a glob for a table, which is not supported', { table: '*.csv', target: 'y' }],
    ['images outside', { images: secret, labels: 'a.txt' }],
    ['labels outside', { images: 'a.txt', labels: 'link.txt' }],
  ])('are rejected outside the data roots, whether or not they exist: %s', (_, data) => {
    let error: unknown;
    try {
      read(data);
    } catch (thrown) {
      error = thrown;
    }
    expect(error).toMatchObject({ code: 'HELIO-1007', remedy: expect.stringContaining('serve --data-root FOLDER') });
    expect((error as Error).message).toMatch(/which matches nothing inside .*open, .*second/);
  });

  it('are rejected without any file access if there is no data root', () => {
    const fifo = at('fifo.txt');
    // Opening a FIFO would block forever.
    execFileSync('mkfifo', [fifo]);
    for (const data of [fifo, secret, 'a.txt', { table: fifo, target: 'y' }, { images: fifo, labels: fifo }])
      expect(() => read(data, [])).toThrow(/asks for .* has no data folder for submitted runs.*--data-root/);
  });

  it("do not treat a data root's own name as a glob", () => {
    expect(read('e.txt', [at('open', '[x]')])).toEqual(['open/[x]/e.txt']);
    expect(read('*.txt', [at('open', '[x]')])).toEqual(['open/[x]/e.txt']);
  });

  it('are truncated in messages and stripped of control characters', () => {
    const many = Array.from({ length: 9 }, (_, i) => `\u001b[2J${i}${'x'.repeat(400)}`);
    const error = (() => {
      try {
        return read(many, []);
      } catch (thrown) {
        return (thrown as Error).message;
      }
    })();
    expect(error).toMatch(/and 4 more/);
    expect(error).not.toContain('\u001b');
    expect(error!.length).toBeLessThan(1_500);
  });

  it('report a missing data root', () => {
    expect(() => read('a.txt', [at('gone')])).toThrow(/--data-root .*gone does not exist/);
  });
});
