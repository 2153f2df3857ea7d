import { readFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import { publicInterfaceOf, removedFrom } from './public-interface.ts';
import { fixturesOf, RELEASES, ROOT } from './releases.ts';

it('keeps every name of the latest release, except those that the changelog lists as removed', async () => {
  const released = JSON.parse(readFileSync(path.join(fixturesOf(RELEASES.at(-1)!.commit), 'interface.json'), 'utf8'));
  const table = /### Removed names\n(.*?)\n#/s.exec(readFileSync(path.join(ROOT, 'CHANGELOG.md'), 'utf8'))?.[1] ?? '';
  const listed = [...table.matchAll(/^\|([^|]*)/gm)].flatMap(([, cell]) => [...cell!.matchAll(/`([^`]+)`/g)]);
  const isListed = (line: string): boolean =>
    listed.some(([, name]) => new RegExp(`[ .]${RegExp.escape(name!)}($|[ /=.:])`).test(line));
  expect(removedFrom(released, await publicInterfaceOf(ROOT)).filter((line) => !isListed(line))).toEqual([]);
});

it('reports removed names and owners, and accepts additions', () => {
  const released = { 'command: a': ['--kept', '--removed'], 'command: b': [] };
  const current = { 'command: a': ['--added', '--kept'], 'command: c': [] };
  expect(removedFrom(released, current)).toEqual(['command: a: --removed', 'command: b']);
});
