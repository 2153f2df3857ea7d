import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { resolveRunFile } from '../../../src/coordinator/config/run-file.ts';
import { savePreparation } from '../../../src/coordinator/run/checkpoints/save-model.ts';
import { folderPreparation, prepareRun } from '../../../src/coordinator/run/prepare/prepare-run.ts';
import { trainBpe } from '../../../src/data/bpe-training.ts';
import { trustedFiles } from '../../../src/data/loading/data-files.ts';
import { type TextPreparation, tokenizerOf } from '../../../src/data/loading/preparation.ts';
import { measureEpoch } from '../../../src/data/preparation/epoch-size.ts';
import { prepareData } from '../../../src/data/preparation/prepare-data.ts';
import { openFiles } from '../../../src/data/text/corpus.ts';
import type { Job } from '../../../src/exchange/protocol/run-file/run-file.ts';
import { openRunData } from '../../../src/island/node/data/island-data.ts';

/** The expected sizes are those of the data that an island opens. */

const ROOT = path.resolve(import.meta.dirname, '../../..');
const home = mkdtempSync(path.join(tmpdir(), 'heliotrope-epoch-'));
afterAll(() => rmSync(home, { recursive: true, force: true }));

/** Drops earlier answers, so that a conversation gives one record for each of its answers. */
const TEMPLATE =
  "{% for m in messages %}{% if m.role == 'user' %}Q {{ m.content }}\n{% elif loop.last %}A:{{ m.content }}<|endoftext|>{% else %}a:{{ m.content }}\n{% endif %}{% endfor %}{% if add_generation_prompt %}A:{% endif %}";
const GIVEN: TextPreparation = {
  kind: 'text',
  tokenizerJson: JSON.stringify(trainBpe([' sunshine'.repeat(50)], 264, 'fewer')),
  beside: { 'tokenizer_config.json': JSON.stringify({ chat_template: TEMPLATE }) },
};

function written(name: string, text: string): string {
  writeFileSync(path.join(home, name), text);
  return path.join(home, name);
}
const records = (name: string, count: number, record: (i: number) => object) => ({
  paths: [written(`${name}.jsonl`, Array.from({ length: count }, (_, i) => JSON.stringify(record(i))).join('\n'))],
  packing: false,
});
/** Its first megabyte has far fewer tokens per byte than the rest. */
const uneven = () => ({
  paths: [written('uneven.txt', `${' sunshine'.repeat(9)}\n`.repeat(28_000) + '1 2 3 4 5 6 7 8\n'.repeat(30_000))],
});
const jobOf = (data: object, more: object = {}): Job =>
  resolveRunFile(JSON.stringify({ data, batch: 4, context: 256, stop: { epochs: 1 }, ...more }), 'run.yaml', ROOT);
const long = (i: number): string => ' sunshine'.repeat(50 + (i % 97));
/** The sample is limited by its size as JSON, which control characters reach with few tokens. */
const turn = (i: number) => [
  { role: 'user', content: `${i}?` },
  { role: 'assistant', content: '\u0001'.repeat(1_500 + (i % 97)) },
];
const MLP = { model: { architecture: 'mlp' } };

describe('the size of an epoch', () => {
  it.each<[string, () => Job]>([
    ['packed text that is denser after its beginning', () => jobOf(uneven())],
    ['records beyond the sample', () => jobOf(records('r', 8_000, (i) => ({ prompt: `${i}?`, completion: long(i) })))],
    [
      'conversations of several records each',
      () => jobOf(records('c', 600, (i) => ({ messages: [...turn(i), ...(i % 3 === 0 ? turn(7 * i) : [])] }))),
    ],
    [
      'preference pairs',
      () => ({
        ...jobOf(records('p', 8_000, (i) => ({ prompt: `${i}?`, chosen: long(i), rejected: ' No.' }))),
        dpo: { beta: 0.1 },
      }),
    ],
    ['a table', () => jobOf({ table: 'data/iris/iris.csv', target: 'species' }, MLP)],
    ['images', () => jobOf({ images: 'data/digits/images.idx.gz', labels: 'data/digits/labels.idx.gz' }, MLP)],
  ])('is the number of rows in the training order: %s', async (_, make) => {
    const job = make();
    const { targets, preparation, records } = await prepareData(
      job,
      ROOT,
      'paths' in job.data ? GIVEN : undefined,
      true,
    );
    expect(records?.isExact).not.toBe(true);
    const options = { cache: home, onProgress: () => {} };
    const data = await openRunData(job, preparation, trustedFiles(job, ROOT), { index: 0, count: 1 }, 1, options);
    const rows = (targets.perEpoch / targets.perStep) * job.batch;
    if (data.examples === undefined) expect(Math.floor(rows)).toBe(data.sequences);
    else expect(rows).toBeCloseTo(data.examples.count / (job.dpo === undefined ? 1 : 2), 6);
  });

  it('is marked as an estimate if a long text was not counted', async () => {
    const isEstimated = async (stop: object) =>
      (await prepareData(jobOf(uneven(), { stop }), ROOT, GIVEN, true)).targets.isEstimated;
    expect([await isEstimated({ steps: 5 }), await isEstimated({ epochs: 1 })]).toEqual([true, undefined]);
  });

  it('is the same after a resume, whose run file has steps instead of epochs', async () => {
    const first = await prepareRun(jobOf(uneven(), { tokenizer: { vocabularySize: 264 } }), ROOT);
    savePreparation(home, first);
    expect(first.job.stop.epochs).toBeUndefined();
    expect((await prepareRun(first.job, ROOT, folderPreparation(home))).targets).toEqual(first.targets);
  });

  it('is overestimated a little for a text that is too large to count', () => {
    const lines = readFileSync(path.join(ROOT, 'data/austen/persuasion.txt'), 'utf8').match(/\S.{20,80}/g)!;
    const corpus = openFiles(records('novel', lines.length, (i) => ({ text: lines[i] })).paths, 0.05);
    for (const unit of ['tokens', 'records'] as const) {
      const countUpTo = (limit?: number): number => measureEpoch(tokenizerOf(GIVEN), corpus, unit, limit).count;
      const ratio = countUpTo(400_000) / countUpTo();
      expect(ratio).toBeGreaterThan(1);
      expect(ratio).toBeLessThan(1.1);
    }
  });
});
