import { cpSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { runWarm, scratch } from '../e2e/command.ts';
import { expectPipeline, classifierFixture as fixture, tensorsOf, trainClassifier } from './classifier-fixtures.ts';
import { forkedPython, PYTHON } from './python.ts';

/** Tiny pretrained classifiers, trained by the real commands. `transformers.pipeline` is the reference. */

if (PYTHON !== undefined) process.env.HELIOTROPE_PYTHON = forkedPython();

const folder = scratch();
const reviews = () =>
  readFileSync(fixture('reviews.csv'), 'utf8')
    .trim()
    .split(/\r?\n/)
    .slice(1)
    .map((line) => line.split(',') as [string, string]);
function table(name: string, rows: readonly object[]): string {
  writeFileSync(path.join(folder, name), rows.map((row) => JSON.stringify(row)).join('\n'));
  return path.join(folder, name);
}
const TEXTS = ['The film was GREAT', 'awful', `okay ${'very '.repeat(40)}`, 'unknown wörds'];
const texts = () =>
  table(
    'new.jsonl',
    TEXTS.map((text) => ({ text })),
  );
const photos = () => ['blue/0.png', 'green/23.png', 'red/7.png'].map((name) => path.join(fixture('photos'), name));

describe.skipIf(PYTHON === undefined)('a pretrained classifier', () => {
  it.each(['bert', 'llama'] as const)('follows from %s and a table with text and label', async (base) => {
    const classes = { label: ['mixed', 'good', 'bad'] };
    const { model, summary, stderr } = await trainClassifier(folder, base, {
      model: fixture(base),
      data: base === 'bert' ? { paths: fixture('reviews.csv'), classes } : fixture('reviews.csv'),
      inner: { learningRate: 0.02 },
      stop: { steps: 80 },
    });
    expect(stderr).toContain(`Task: a ${base} text classifier with 3 labels. Settings: LoRA of rank 8`);
    expect(summary.metrics).toMatchObject({ accuracy: 1 });
    const predictions = await expectPipeline(model, [texts()], 'text', TEXTS);
    expect(predictions.slice(0, 2).map(({ prediction }) => prediction)).toEqual(['good', 'bad']);
    if (base === 'llama') return;
    const { id2label } = JSON.parse(readFileSync(path.join(model, 'config.json'), 'utf8'));
    expect(id2label).toEqual({ 0: 'mixed', 1: 'good', 2: 'bad' });
    expect((await runWarm(['runs', 'share', model], folder)).stdout).toMatch(/every value of .*"label" \(3\)/);
    expect((await runWarm(['export', model], folder)).stdout).toContain('pipeline("text-classification", model=');
    expect((await runWarm(['export', model, '--format', 'peft'], folder)).stderr).toMatch(/adapters\s+are\s+merged/);

    // Further training keeps the output layer, whether the data name its classes or number them.
    const numbered = reviews().map(([text, label]) => ({ text, label: classes.label.indexOf(label) }));
    for (const [name, data] of Object.entries({
      named: fixture('reviews.csv'),
      numbered: table('ids.jsonl', numbered),
    })) {
      const again = await trainClassifier(folder, name, {
        model,
        data,
        inner: { learningRate: 1e-6 },
        stop: { steps: 1 },
      });
      expect(again.summary.metrics, name).toMatchObject({ accuracy: 1 });
    }
    const data = { paths: fixture('reviews.csv'), classes: { label: classes.label.toReversed() } };
    const reordered = await trainClassifier(folder, 'reordered', { model, data, stop: { steps: 1 } });
    expect(reordered.stderr).toMatch(/so\s+its\s+output\s+layer\s+is\s+replaced/);
  });

  it("validates on a folder's val split, and reads every row of tables without a header", async () => {
    const splits = { train: reviews().slice(0, 120), val: reviews().slice(120, 141), test: reviews().slice(141) };
    for (const [split, rows] of Object.entries(splits)) {
      mkdirSync(path.join(folder, 'splits', split), { recursive: true });
      table(
        `splits/${split}/a.jsonl`,
        rows.map(([text, label]) => ({ text, label })),
      );
      writeFileSync(path.join(folder, `${split}.csv`), rows.join('\n'));
    }
    for (const [name, data] of Object.entries({
      split: 'splits',
      bare: { paths: 'train.csv', validation: 'val.csv' },
    })) {
      const { summary } = await trainClassifier(folder, name, { model: fixture('bert'), data, stop: { steps: 2 } });
      expect(summary.metrics).toMatchObject({ examples: 21 });
    }
  });

  it('predicts a number from a pair of texts, in the original units', async () => {
    const pairs = reviews().map(([text, label]) => ({
      a: 'the book',
      b: text,
      stars: label === 'good' ? 501.5 : 100.5,
    }));
    const data = { table: table('pairs.jsonl', pairs), text: ['a', 'b'], target: 'stars' };
    const { model } = await trainClassifier(folder, 'pairs', {
      ...{ model: { base: fixture('bert'), task: 'regression' }, data },
      ...{ inner: { learningRate: 0.01 }, stop: { steps: 60 } },
    });
    const rows = ['very great', 'awful', 'film '.repeat(40)].map((b) => ({ a: 'the book', b }));
    const inputs = rows.map(({ a, b }) => ({ text: a, text_pair: b.trim() }));
    const [good, bad] = await expectPipeline(model, [table('new-pairs.jsonl', rows)], 'text', inputs);
    expect([good!.prediction > 400, bad!.prediction < 200]).toEqual([true, true]);
  });

  it('learns several labels per row on two islands', async () => {
    const rows = reviews().map(([text, label]) => ({ text, labels: label === 'mixed' ? ['good', 'bad'] : [label] }));
    const { model } = await trainClassifier(folder, 'lists', {
      ...{ model: fixture('bert'), data: table('lists.jsonl', rows), islands: 2 },
      ...{ inner: { learningRate: 0.01 }, stop: { steps: 120 } },
    });
    const some = ['was great', 'was okay'];
    const predictions = await expectPipeline(
      model,
      [
        table(
          'some.jsonl',
          some.map((text) => ({ text })),
        ),
      ],
      'text',
      some,
    );
    expect(predictions.map(({ prediction }) => prediction)).toEqual([['good'], ['bad', 'good']]);
  });

  it('trains all weights of a convolutional model on two islands, and keeps its batch statistics', async () => {
    const data = path.join(folder, 'photos');
    cpSync(fixture('photos'), path.join(data, 'train'), { recursive: true });
    for (const name of ['blue/1.png', 'green/1.png', 'red/1.png', 'red/2.png']) {
      cpSync(path.join(data, 'train', name), path.join(data, 'val', name));
      rmSync(path.join(data, 'train', name));
    }
    cpSync(photos()[0]!, path.join(data, 'test/unknown/0.png'));
    writeFileSync(path.join(data, 'train/red/cut.png'), readFileSync(photos()[2]!).subarray(0, 200));
    const { model, summary, stderr } = await trainClassifier(folder, 'resnet', {
      ...{ model: fixture('resnet'), data, islands: 2 },
      ...{ inner: { learningRate: 0.01 }, stop: { steps: 20 } },
    });
    expect(stderr).toMatch(/Skipped 1 .*cut\.png/s);
    expect(summary.metrics).toMatchObject({ accuracy: 1, examples: 4 });
    const images = [...photos(), fixture('transparent.png')];
    expect((await expectPipeline(model, images, 'image', images)).at(-1)!.prediction).toBe('red');
    const [before, after] = [tensorsOf(fixture('resnet')), tensorsOf(model)];
    const unchanged = [...before.keys()].filter((name) => before.get(name) === after.get(name));
    expect(unchanged).toEqual([...before.keys()].filter((name) => /running_/.test(name)));
  });

  it('trains only the head under DP-SGD, from a table of paths', async () => {
    const rows = readdirSync(fixture('photos'), { recursive: true, encoding: 'utf8' })
      .filter((name) => name.endsWith('.png'))
      .map((name) => ({ file: path.relative(folder, path.join(fixture('photos'), name)), color: path.dirname(name) }));
    const { model, summary, stderr } = await trainClassifier(folder, 'private', {
      ...{ model: fixture('vit'), data: table('paths.jsonl', rows), stop: { steps: 10 } },
      inner: { differentialPrivacy: { epsilon: 8 } },
    });
    expect(stderr).toContain('Only the head is trained');
    expect(JSON.stringify(summary)).toMatch(/"epsilon":[1-7]/);
    await expectPipeline(model, photos(), 'image', photos());
    const before = new Set(tensorsOf(fixture('vit')).values());
    const changed = [...tensorsOf(model)].filter(([, values]) => !before.has(values)).map(([name]) => name);
    expect(changed.toSorted()).toEqual(['classifier.bias', 'classifier.weight']);
  });
});
