import { expect, it } from 'vitest';
import { documentBatchesOf } from '../../../src/data/batches.ts';
import { trainBpe } from '../../../src/data/bpe-training.ts';
import { tokenizerOf } from '../../../src/data/loading/preparation.ts';
import { sampleRecords } from '../../../src/data/preparation/record-sample.ts';
import {
  contextFor,
  keepsWhole,
  surveyRecords,
  targetsOf,
  truncationNotices,
} from '../../../src/data/preparation/record-survey.ts';
import type { Document } from '../../../src/data/text/corpus.ts';
import { tokenize } from '../../../src/data/text/tokenized-text.ts';

/** One token per byte, and one at the end of each record, so that lengths can be counted by hand. */
const tokenizer = tokenizerOf({ kind: 'text', tokenizerJson: JSON.stringify(trainBpe(['to be'], 257)) });
const passagesOf = (documents: readonly Document[], bytes = 1) => ({ bytes, files: [], documents: () => documents });
const surveyOf = (...documents: readonly Document[]) => surveyRecords(tokenizer, { training: passagesOf(documents) });
const text = (tokens: number): Document => ({ source: `a:${tokens}`, text: 'x'.repeat(tokens - 1) });
const asked = (prompt: number, answer: number): Document => ({ ...text(answer), prompt: 'q'.repeat(prompt) });
const times = (count: number, document: Document): Document[] => Array(count).fill(document);

it('counts truncated records and tokens, however few', () => {
  const survey = surveyOf(...times(98, asked(10, 23)), asked(10, 24), asked(40, 5));
  expect(truncationNotices(survey, 32)).toEqual([
    expect.stringMatching(/^2 of 100 records are truncated .* 13 of 3,313 tokens .* a:5, has 45 tokens/),
    expect.stringMatching(/^1 of 100 records have prompts that fill/),
  ]);
  expect(targetsOf(survey, 32)).toBe(99 * 23);
  expect(truncationNotices(survey, contextFor(survey, 1024))).toEqual([]);
});

it('chooses a context that holds every record, within the limit, unless a huge one is rare', () => {
  const withOne = (tokens: number, others: number) => surveyOf(...times(others, text(20)), text(tokens));
  expect(contextFor(withOne(8000, 200), 2 ** 17)).toBe(8000);
  expect(contextFor(withOne(8000, 200), 2048)).toBe(2048);
  expect(contextFor(withOne(12_000, 200), 2 ** 17)).toBe(8192);
  expect(contextFor(withOne(12_000, 20), 2 ** 17)).toBe(12_000);
});

it('reads long texts in windows, but never prompts', () => {
  expect([text(500), text(5000), asked(10, 5000)].map((one) => keepsWhole(surveyOf(one), 512))).toEqual([
    true,
    false,
    true,
  ]);
});

it('samples a sorted file evenly, and finds its longest record', () => {
  const sample = sampleRecords(
    passagesOf([...times(20_000, text(201)), ...times(20_000, text(801)), text(9001)]),
    () => {},
  );
  expect(sample.length).toBeLessThan(12_000);
  expect(sample.reduce((sum, { weight }) => sum + weight, 0)).toBeCloseTo(40_001);
  expect(sample.reduce((sum, r) => sum + r.weight * r.document.text.length, 0) / 20_009_000).toBeCloseTo(1, 1);
  expect(sample).toContainEqual({ document: text(9001), weight: 1, scale: 1 });
});

it('reads a huge corpus at places from its beginning to its end', () => {
  const sample = sampleRecords(
    passagesOf([], 2 ** 31),
    () => {},
    (index) => passagesOf([text(index + 1)]),
  );
  expect(sample.map(({ document, weight }) => [document.text.length, weight])).toEqual(
    [63, 54, 45, 36, 27, 18, 9, 0].map((index) => [index, 8]),
  );
});

const pair = (prompt: string): Document => ({
  source: 'a:1',
  prompt,
  text: '+',
  rejected: { source: 'a:1', prompt, text: '-' },
});

it('refuses a single record among preference pairs', () => {
  expect(() => surveyOf(pair('a'), text(7))).toThrow('a:7 has no chosen and rejected answer');
});

it('batches each pair once per epoch, chosen first, unless its prompt fills the context', () => {
  const { tokens, documents } = tokenize(tokenizer, ['a', 'long', 'b'].map(pair));
  const { input, pairs, shape } = documentBatchesOf(tokens, documents, 3, 2, 1, true)(5);
  expect([pairs, shape]).toEqual([2, [6, 2]]);
  expect(tokenizer.decode([...input.slice(0, 8)].map(Number))).toBeOneOf(['a+a-b+b-', 'b+b-a+a-']);
});
