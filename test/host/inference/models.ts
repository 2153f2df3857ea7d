import { mkdirSync, mkdtempSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { type GenerationEvent, generationEventSchema } from '../../../src/api/schemas/inference.ts';
import { resolveRunFile, writeRunFile } from '../../../src/coordinator/config/run-file.ts';
import { savePreparation, saveTrained } from '../../../src/coordinator/run/checkpoints/save-model.ts';
import { initialParameters } from '../../../src/coordinator/run/prepare/parameters.ts';
import { type BuiltinRun, prepareRun } from '../../../src/coordinator/run/prepare/prepare-run.ts';
import { folderWith, grayPng, pattern } from '../../fixtures/images/files.ts';

/** Test fixtures: run folders with a tiny model of each kind. Their "trained" weights are random. */

type Files = Parameters<typeof folderWith>[1];

async function writeModelRun(runs: string, name: string, runFile: object, files: Files): Promise<BuiltinRun> {
  const data = folderWith(mkdtempSync(path.join(runs, '.data-')), files);
  const folder = path.join(runs, name);
  mkdirSync(folder);
  const prepared = await prepareRun(resolveRunFile(JSON.stringify(runFile), 'run.yaml', data), data);
  const random = initialParameters({ ...prepared, job: { ...prepared.job, seed: 99 } });
  // The B matrices of new adapters are zero, and would leave the base unchanged.
  const weights = new Map(
    [...random].map(([key, values]) => [key, key.includes('lora_B') ? values.map((_, i) => Math.sin(i)) : values]),
  );
  savePreparation(folder, prepared);
  saveTrained(folder, prepared, weights);
  writeFileSync(path.join(folder, 'run.yaml'), writeRunFile(prepared.job));
  writeFileSync(path.join(folder, 'metrics.jsonl'), '');
  return prepared;
}

const lines = (length: number, line: (i: number) => string): string =>
  `${Array.from({ length }, (_, i) => line(i)).join('\n')}\n`;

const CHAT_TEMPLATE =
  '{% for m in messages %}{{ m.role }}: {{ m.content }}<|endoftext|>{% endfor %}{% if add_generation_prompt %}assistant:{% endif %}';

/** Writes the runs `text`, trained from scratch, and `chat`, a LoRA fine-tune of it, which it returns. */
export async function writeLanguageRuns(runs: string): Promise<BuiltinRun> {
  const small = { context: 64, batch: 2, islands: 1, evaluation: { tokens: 128 } };
  await writeModelRun(
    runs,
    'text',
    { ...small, data: 'a.txt', model: { layers: 1, width: 32, heads: 2 }, tokenizer: { vocabularySize: 300 } },
    { 'a.txt': lines(600, (i) => `The sun rose at ${i % 12} and the island number ${i} trained until it set.\n`) },
  );
  writeFileSync(path.join(runs, 'text/chat_template.jinja'), CHAT_TEMPLATE);
  const messages = (i: number) => [
    { role: 'user', content: `When did the sun rise on day ${i}?` },
    { role: 'assistant', content: `The sun rose at ${i % 12}.` },
  ];
  return writeModelRun(
    runs,
    'chat',
    { ...small, data: 'a.jsonl', model: { base: path.join(runs, 'text'), lora: { rank: 2 } } },
    { 'a.jsonl': lines(300, (i) => JSON.stringify({ messages: messages(i) })) },
  );
}

/** Writes the run `table`. One of its classes is HTML, which pages must show as text. */
export const writeTableRun = (runs: string): Promise<unknown> =>
  writeModelRun(
    runs,
    'table',
    { model: { architecture: 'mlp', hidden: [8] }, data: { table: 'people.csv', target: 'outcome' } },
    {
      'people.csv': `age,city,outcome\n${lines(40, (i) => `${20 + ((i * 7) % 45)},${['Oslo', 'Lima'][i % 2]},${i % 3 ? 'well' : '<b>ill</b>'}`)}`,
    },
  );

export const imageFile = (seed: number): Uint8Array => grayPng(pattern(seed, 8));

/** Writes the run `images`, with the classes cat and dog. */
export const writeImageRun = (runs: string): Promise<unknown> =>
  writeModelRun(
    runs,
    'images',
    { model: { architecture: 'mlp', hidden: [8] }, data: { images: 'pets' }, batch: 2, islands: 1 },
    Object.fromEntries(Array.from({ length: 40 }, (_, i) => [`pets/${i % 2 ? 'cat' : 'dog'}/${i}.png`, imageFile(i)])),
  );

export async function eventsIn(response: Response): Promise<readonly GenerationEvent[]> {
  const lines = (await response.text()).split('\n').filter((line) => line !== '');
  return lines.map((line) => generationEventSchema.parse(JSON.parse(line)));
}

export const textOf = (events: readonly GenerationEvent[]): string =>
  events.map((event) => (event.kind === 'text' ? event.text : '')).join('');
