/** The data, bases and run files of the pairwise runs. */
import { execFile } from 'node:child_process';
import { existsSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { promisify } from 'node:util';
import { trainBpe } from '../../../src/data/bpe-training.ts';
import type { FeatureId } from '../../../src/exchange/combinations/features.ts';
import { pythonEnvironment } from '../../../src/ml/accelerator/install/environment.ts';
import { type DatasetHub, parquetOf } from '../../data/hub/dataset-hub.ts';
import { forkedPython } from '../../pytorch/python.ts';
import { isOn } from './covering.ts';
import { type ExampleId, isExample, merged, runFileWith, textData } from './examples.ts';

/** The host's two sources, and one for each site. */
const SOURCES = ['a', 'b', 'site-1', 'site-2', 'site-3', 'site-4', 'site-5'];
const ROWS = [...Array(400).keys()];

const RECORDS = {
  answers: { completion: ' is it', answer: 'it' },
  pairs: { chosen: ' is it', rejected: ' is not' },
} as const;
const recordsFor = (ids: readonly FeatureId[]): keyof typeof RECORDS => (ids.includes('dpo') ? 'pairs' : 'answers');

export const dataFile = (ids: readonly FeatureId[], source: string): string =>
  ids.includes('pretrained-classifier')
    ? `${source}-reviews.csv`
    : ids.includes('classifier')
      ? `${source}.csv`
      : `${source}-${recordsFor(ids)}.jsonl`;

export function writeData(folder: string, hub: DatasetHub): void {
  const write = (name: string, lines: readonly string[]): void =>
    writeFileSync(path.join(folder, name), `${lines.join('\n')}\n`);
  for (const [n, source] of SOURCES.entries()) {
    const row = (i: number): string => `${(i % 20) / 10},${(i + n / 10) / 200},${i % 20 < 10 ? 'low' : 'high'}`;
    write(`${source}.csv`, ['x,y,label', ...ROWS.map(row)]);
    const review = (i: number): string =>
      `the ${'very '.repeat(i % 5)}film ${n} ${i} was ${i % 2 ? 'great,good' : 'poor,bad'}`;
    write(`${source}-reviews.csv`, ['text,label', ...ROWS.map(review)]);
    for (const [kind, fields] of Object.entries(RECORDS)) {
      const prompts = ROWS.map((i) => `${source.replace('site-', '')} ${i}`);
      write(
        `${source}-${kind}.jsonl`,
        prompts.map((prompt) => JSON.stringify({ prompt, ...fields })),
      );
      const columns = Object.entries(fields).map(([name, text]) => [name, ROWS.map(() => text)]);
      const parquet = parquetOf({ prompt: prompts, ...Object.fromEntries(columns) }, 50);
      hub.push(`${kind}/${source}`, { files: { 'train.parquet': parquet } });
    }
  }
}

/** Writes `gemma`, a tiny base that only transformers can build, unless it exists. */
export async function writeTransformersBase(folder: string): Promise<void> {
  const tokenizer = path.join(folder, 'gemma/tokenizer.json');
  if (existsSync(tokenizer)) return;
  const script = path.join(import.meta.dirname, '../../real/transformers_islands.py');
  await promisify(execFile)(forkedPython(), [script, 'bases', folder], { env: pythonEnvironment(process.env) });
  writeFileSync(tokenizer, JSON.stringify(trainBpe(['to be'], 257)));
}

/** Enough trained values for two slices in each of two fragments. A fine-tune starts from `runs/wide`, or from gemma. */
function slicedModel(ids: readonly FeatureId[]): Readonly<Record<string, unknown>> {
  if (ids.includes('external')) return {};
  if (ids.includes('classifier')) return { hidden: [520, 520] };
  if (ids.includes('pretrained-classifier')) return { lora: { rank: 1_024 } };
  if (ids.includes('transformers')) return { lora: { rank: 336 } };
  return ids.includes('fine-tuning') ? { base: './runs/wide', lora: { rank: 96 } } : { hiddenSize: 160 };
}

/** The run file of `examples.ts`, with the data and base of this file. */
export function trainableRunFile(ids: readonly FeatureId[]): Readonly<Record<string, unknown>> {
  const has = (id: FeatureId): boolean => ids.includes(id);
  // The examples of a transformers architecture and of a classifier's description cannot be built.
  const examples = ids.filter((id): id is ExampleId => isExample(id) && id !== 'transformers');
  // A data set this small is streamed only on request, and the request is an error where streaming cannot work.
  const onHub = (source: string): string =>
    `hf://datasets/${recordsFor(ids)}/${source}${isOn('streaming', ids) ? '?rowGroups=3&shuffleTokens=1024' : ''}`;
  const pathOf = (source: string): string => (has('hub-data') ? onHub(source) : dataFile(ids, source));
  const isPretrained = has('pretrained-classifier');
  return [
    has('external') ? {} : { data: has('classifier') || isPretrained ? { table: pathOf('a') } : textData(ids, pathOf) },
    has('transformers') ? { model: { base: './gemma' } } : {},
    isPretrained ? { model: { base: './bert', config: undefined, classifier: undefined } } : {},
    has('slices') ? { model: slicedModel(ids), outer: { sliceElements: 2 ** 18 } } : {},
    has('market') ? { market: {} } : {},
  ].reduce(merged, runFileWith(examples));
}
