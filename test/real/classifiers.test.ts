import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { scratch } from '../e2e/command.ts';
import { classifierFixture, expectPipeline, trainClassifier } from '../pytorch/classifier-fixtures.ts';
import { forkedPython, PYTHON } from '../pytorch/python.ts';

/** Published checkpoints, downloaded by name. The saved model must give our scores in `transformers.pipeline`. */

if (PYTHON !== undefined) process.env.HELIOTROPE_PYTHON = forkedPython();

describe.skipIf(PYTHON === undefined)('a published checkpoint', () => {
  const folder = scratch();
  async function trained(model: string, data: 'reviews.csv' | 'photos', steps: number): Promise<string> {
    const settings = { model, data: classifierFixture(data), batchSize: 8, stop: { steps } };
    const result = await trainClassifier(folder, model.replace(/\W/g, '-').toLowerCase(), settings);
    expect(result.summary.validationLoss.after!).toBeLessThan(result.summary.validationLoss.before!);
    return result.model;
  }

  it.each([
    'answerdotai/ModernBERT-base',
    'distilbert/distilbert-base-uncased',
    'FacebookAI/roberta-base',
    'HuggingFaceTB/SmolLM2-135M',
  ])('%s classifies texts', async (name) => {
    const texts = ["It's GREAT, naïve as it is! 😀", 'awful', '很好 très  bien\nokay'];
    const file = path.join(folder, 'new.jsonl');
    writeFileSync(file, texts.map((text) => JSON.stringify({ text })).join('\n'));
    await expectPipeline(await trained(name, 'reviews.csv', 24), [file], 'text', texts);
  });

  it.each([
    ['microsoft/resnet-50', 3],
    ['timm/resnet18.a1_in1k', 16],
    ['facebook/dinov2-small', 3],
  ])('%s classifies images', async (name, steps) => {
    const photos = ['blue/0.png', 'red/23.png'].map((each) => path.join(classifierFixture('photos'), each));
    const predictions = await expectPipeline(await trained(name, 'photos', steps), photos, 'image', photos);
    if (steps > 3) expect(predictions.map(({ prediction }) => prediction)).toEqual(['blue', 'red']);
  });
});
