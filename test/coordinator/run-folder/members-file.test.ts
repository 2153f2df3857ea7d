import { mkdirSync, mkdtempSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it } from 'vitest';
import { membersWriter, readMembers } from '../../../src/coordinator/run-folder/members-file.ts';

it('reports a failed write once, and later saves the addresses in a private file', () => {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-members-'));
  const heard: string[] = [];
  const write = membersWriter(folder, (sentence) => heard.push(sentence));
  const file = path.join(folder, 'members.json');
  // A directory in place of the file makes the write fail even for root.
  mkdirSync(path.join(file, 'x'), { recursive: true });
  for (let i = 0; i < 3; i++) write(['10.0.0.1']);
  expect(heard).toEqual([
    expect.stringMatching(/^Could not save the islands' addresses .*members\.json.* The run continues\.$/),
  ]);
  expect(readMembers(folder)).toEqual([]);
  rmSync(file, { recursive: true });
  write(['10.0.0.1', '10.0.0.2']);
  expect(readMembers(folder)).toEqual(['10.0.0.1', '10.0.0.2']);
  expect(statSync(file).mode & 0o777).toBe(0o600);
  rmSync(file);
  mkdirSync(path.join(file, 'x'), { recursive: true });
  write(['10.0.0.1']);
  expect(heard).toHaveLength(2);
  rmSync(folder, { recursive: true });
});
