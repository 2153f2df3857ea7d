import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import { resolveRunFile } from '../../../src/coordinator/config/run-file.ts';
import { saveTrained } from '../../../src/coordinator/run/checkpoints/save-model.ts';
import { sampleBoth, sampleInThread } from '../../../src/coordinator/run/lifecycle/sample-both.ts';
import { initialParameters } from '../../../src/coordinator/run/prepare/parameters.ts';
import { prepareRun } from '../../../src/coordinator/run/prepare/prepare-run.ts';
import type { LanguageConfig } from '../../../src/ml/models/model.ts';
import { newRuns } from '../../host/api/fixtures.ts';
import { writeLanguageRuns } from '../../host/inference/models.ts';

it.each([
  ['LoRA', { lora: { rank: 2 } }],
  ['all weights', {}],
])('a thread samples the same texts as the host does, for a default fine-tune of %s', async (_, model) => {
  const runs = newRuns();
  const { dataFolder } = await writeLanguageRuns(runs);
  const file = {
    model: { base: path.join(runs, 'text'), ...model },
    data: 'a.jsonl',
    islands: 1,
    sample: { tokens: 8 },
  };
  const prepared = await prepareRun(resolveRunFile(JSON.stringify(file), 'run.yaml', dataFolder), dataFolder);
  const { job } = prepared;
  // Its rounds are chosen from the data, which must not count as an explicit setting.
  expect(job.outer).toMatchObject({ schedule: 'measured', handOver: true });

  const changes = (name: string) => !('lora' in model) || name.includes('lora_B');
  const after = new Map(
    [...initialParameters(prepared)].map(([name, values]) => [
      name,
      changes(name) ? values.map((value, i) => value + 30 * Math.sin(i)) : values,
    ]),
  );
  const { expected: answer, prompt: _prompt, ...expected } = (await sampleBoth(prepared, after))!;
  expect(answer).toBe(`The sun rose at ${Number(/\d+/.exec(job.sample.prompt!)) % 12}.`);
  expect(expected.after).not.toBe(expected.before);
  const options = { ...job.sample, prompt: job.sample.prompt ?? '', seed: job.seed, threads: 1 };
  const settings = {
    model: prepared.model as LanguageConfig,
    options,
    quantization: 'none',
    records: prepared.answeredRecords ?? [],
  } as const;
  // The thread starts before the model is saved.
  const saved = Promise.withResolvers<string>();
  const sampling = sampleInThread(prepared, after, saved.promise, Promise.resolve({ format: 'none' }), settings);
  saveTrained(runs, prepared, after);
  saved.resolve(runs);
  expect(await sampling).toEqual(expected);

  const failed = Promise.reject(new Error('the disk is full'));
  await expect(sampleInThread(prepared, after, failed, failed, settings)).rejects.toThrow('the disk is full');
});

it('samples answer a whole prompt, with the system prompt and the answer of its record', async () => {
  const runs = newRuns();
  const { dataFolder } = await writeLanguageRuns(runs);
  const samplesOf = async (name: string, record: (i: number) => object, sample = {}) => {
    const lines = Array.from({ length: 100 }, (_, i) => `${JSON.stringify(record(i))}\n`);
    writeFileSync(path.join(dataFolder, name), lines.join(''));
    const file = {
      model: path.join(runs, 'text'),
      data: name,
      islands: 1,
      sample: { tokens: 8, temperature: 0, ...sample },
    };
    const prepared = await prepareRun(resolveRunFile(JSON.stringify(file), 'run.yaml', dataFolder), dataFolder);
    return { ...(await sampleBoth(prepared, initialParameters(prepared)))!, prompt: prepared.job.sample.prompt! };
  };
  const pair = (i: number) => ({
    prompt: `The sun rose and the island number ${i} trained\n`,
    completion: `until ${i}`,
  });
  const plain = await samplesOf('pairs.jsonl', pair);
  const { prompt, completion } = pair(Number(/\d+/.exec(plain.prompt)));
  expect(plain).toMatchObject({ prompt, expected: completion });
  expect((await samplesOf('pairs.jsonl', pair, { prompt: 'The' })).expected).toBeUndefined();

  const chat = (i: number) => ({
    messages: ['system', 'user', 'assistant'].map((role) => ({ role, content: `${role} ${i}` })),
  });
  const chats = await samplesOf('chats.jsonl', chat);
  expect([chats.system, chats.expected]).toEqual(
    ['system', 'assistant'].map((role) => chats.prompt.replace('user', role)),
  );
});
