import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { parse, stringify } from 'yaml';
import { resolveRunFile, storeJob } from '../../src/coordinator/config/run-file.ts';
import { readPreparationFile } from '../../src/coordinator/run-folder/preparation-file.ts';
import { preparationFileText } from '../../src/data/loading/preparation.ts';
import { upgradeSnapshot } from '../../src/migrations/run-state.ts';

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-formats-'));
afterAll(() => rmSync(folder, { recursive: true }));

const jobOf = (file: object) => resolveRunFile(stringify(file), 'run.yaml', folder);
const FROM_A_LATER_RELEASE = { code: 'HELIO-3007', what: expect.stringContaining('has format 2') };
const errorOf = (open: () => unknown): unknown => {
  try {
    return open();
  } catch (error) {
    return error;
  }
};

function storedFile() {
  storeJob(folder, jobOf({ data: 'a.txt', stop: { steps: 400 } }));
  return parse(readFileSync(path.join(folder, 'run.yaml'), 'utf8'));
}

it.each([
  ['with its format number', {}],
  ['of a release without format numbers', { format: undefined }],
])('a stored run file %s gets no feature that it lacks', (_, change) => {
  const stored = storedFile();
  expect([stored.format, stored.outer.adaptiveRates]).toEqual([1, true]);
  delete stored.outer.adaptiveRates;
  expect(jobOf({ ...stored, ...change }).outer.adaptiveRates).toBeUndefined();
});

it('the number alone marks a run file as resolved', () => {
  const file = { data: 'a.txt', stop: { steps: 400 } };
  expect([file, { ...file, format: 1 }].map((each) => jobOf(each).outer.adaptiveRates)).toEqual([true, undefined]);
});

it('a preparation is stored with its number, and read with or without it', () => {
  const preparation = { kind: 'text', reader: 5 };
  expect(JSON.parse(preparationFileText(preparation)).fileFormat).toBe(1);
  for (const text of [preparationFileText(preparation), JSON.stringify(preparation)]) {
    writeFileSync(path.join(folder, 'preparation.json'), text);
    expect(readPreparationFile(folder)).toEqual(preparation);
  }
});

it('refuses what a later release has stored', () => {
  writeFileSync(path.join(folder, 'preparation.json'), JSON.stringify({ fileFormat: 2, kind: 'other' }));
  expect(errorOf(() => readPreparationFile(folder))).toMatchObject(FROM_A_LATER_RELEASE);
  expect(errorOf(() => jobOf({ ...storedFile(), format: 2, newKey: 1 }))).toMatchObject(FROM_A_LATER_RELEASE);
  expect(errorOf(() => upgradeSnapshot({ format: 2 } as never))).toMatchObject(FROM_A_LATER_RELEASE);
});
