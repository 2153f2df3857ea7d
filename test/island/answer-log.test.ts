import { mkdtempSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it } from 'vitest';
import { answeredIn, readAnswered } from '../../src/island/node/federation/answer-log.ts';

it('a site with a corrupt answer log refuses to answer', () => {
  const file = answeredIn(mkdtempSync(path.join(tmpdir(), 'heliotrope-')));
  writeFileSync(file, '{"atS":1800');
  expect(() => readAnswered(file)).toThrow(/HELIO-3001|cannot be read/);
});
