import { expect, it } from 'vitest';
import { folderCycles } from '../../scripts/test/check-dependencies.mjs';

const cyclesIn = (...imports: string[]) => folderCycles(imports.map((each) => each.split(' ')));

it('accepts imports that point one way, and any import within a folder', () => {
  expect(cyclesIn('s/a/1 s/b/1', 's/a/x/1 s/b/2', 's/b/1 s/b/2', 's/b/2 s/b/1', 's/a/1 s/a/x/1')).toEqual([]);
});

it.each([
  ['two folders, through different files', ['s/a/1 s/b/1', 's/b/2 s/a/2']],
  ['two folders, through their subfolders', ['s/a/x/1 s/b/1', 's/b/y/1 s/a/z/1']],
  ['two subfolders', ['s/a/x/1 s/a/y/1', 's/a/y/2 s/a/x/2']],
  ['a folder and its subfolder', ['s/a/1 s/a/x/1', 's/a/x/2 s/a/2']],
  ['three folders', ['s/a/1 s/b/1', 's/b/1 s/c/1', 's/c/1 s/a/2']],
])('reports a cycle of %s', (_, imports) => {
  expect(cyclesIn(...imports)).toEqual([imports.map((each) => each.replace(' ', ' → '))]);
});
