import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { parquetWriteBuffer } from 'hyparquet-writer';
import { afterAll, describe, expect, it, vi } from 'vitest';
import { resolveRunFile } from '../../../src/coordinator/config/run-file.ts';
import { textOfFiles } from '../../../src/coordinator/run/evaluation/evaluation-text.ts';
import { requireSameInputs } from '../../../src/coordinator/run/lifecycle/run-inputs.ts';
import { type BuiltinRun, prepareRun } from '../../../src/coordinator/run/prepare/prepare-run.ts';
import { sharedJob } from '../../../src/coordinator/run/prepare/shared-job.ts';
import { requireCapabilities } from '../../../src/coordinator/server/capabilities.ts';
import { trustedFiles } from '../../../src/data/loading/data-files.ts';
import type { TextPreparation } from '../../../src/data/loading/preparation.ts';
import { openOwnText, openRunText } from '../../../src/data/loading/run-data.ts';
import { prepareText } from '../../../src/data/preparation/prepare-text.ts';
import { idOf, isMasked } from '../../../src/data/token-stream.ts';
import { readJob } from '../../../src/exchange/protocol/run-file/job.ts';
import { sourceJobs } from '../../../src/exchange/protocol/run-file/mixture.ts';
import { CAPABILITIES } from '../../../src/exchange/protocol/versions.ts';
import { writeTinyBase } from '../../ml/models/tiny-base.ts';
import { parquetOf } from '../hub/dataset-hub.ts';

const home = mkdtempSync(path.join(tmpdir(), 'heliotrope-fields-'));
vi.stubEnv('HELIOTROPE_HOME', path.join(home, 'home'));
afterAll(() => {
  vi.unstubAllEnvs();
  rmSync(home, { recursive: true });
});

function write(name: string, content: string | Uint8Array): string {
  const file = path.join(home, name);
  mkdirSync(path.dirname(file), { recursive: true });
  writeFileSync(file, content);
  return file;
}
const ROWS = Array.from({ length: 40 }, (_, i) => [`Q${i}`, i % 2] as const);
const records = (name: string, of: (text: string, label: number) => object): string =>
  write(name, ROWS.map((row) => `${JSON.stringify(of(...row))}\n`).join(''));
const tables = (name: string, first: string, second: string) =>
  [
    records(`${name}.jsonl`, (text, label) => ({ [first]: text, [second]: label })),
    write(`${name}.csv`, `${first},${second}\n${ROWS.join('\n')}\n`),
    write(
      `${name}.parquet`,
      parquetOf({ [first]: ROWS.map(([text]) => text), [second]: ROWS.map(([, label]) => label) }),
    ),
  ] as const;
const LABELED = tables('labeled', 'text', 'label');
const SENTIMENTS = tables('sentiments', 'text', 'sentiment')[2];
const PAIR = { promptField: 'text', completionField: 'label' };

writeTinyBase('llama', path.join(home, 'base'));
const chat_template =
  '{% for m in messages %}{{ m.role[0] }}:{{ m.content }}{{ eos_token }}{% endfor %}{% if add_generation_prompt %}a:{% endif %}';
write('base/tokenizer_config.json', JSON.stringify({ chat_template, eos_token: '<|endoftext|>' }));
const CHAT = { model: './base' };
const NEW_MODEL = { sequenceLength: 8, tokenizer: { vocabularySize: 257 } };

const jobOf = (data: unknown, more: object = NEW_MODEL) =>
  resolveRunFile(JSON.stringify({ data, ...more }), 'run.yaml', home);
async function prepare(data: unknown, more?: object) {
  const run = (await prepareRun(jobOf(data, more), home)) as BuiltinRun;
  run.close?.();
  return { ...run, preparation: run.preparation as TextPreparation };
}
const noticesOf = async (data: unknown): Promise<string> => (await prepare(data)).notices.join('\n');
const CACHE = { cache: path.join(home, 'tokens'), onProgress: () => {} };

it('trains single-precision answers with the digits that NumPy prints, and stored runs with their own', async () => {
  const answers = ROWS.map((_, i) => [0.1, 1234.567, 16777216, 0.33333334][i % 4]!);
  const prompts = ROWS.map(([text]) => text);
  const columnData = [
    { name: 'prompt', data: prompts },
    { name: 'completion', data: answers.map(Math.fround), type: 'FLOAT' as const },
  ];
  const singles = write('singles.parquet', new Uint8Array(parquetWriteBuffer({ columnData })));
  const doubles = write('doubles.parquet', parquetOf({ prompt: prompts, completion: answers }));
  async function read(file: string, stored?: object) {
    const { job, preparation } = await prepare(file, CHAT);
    const text = await openRunText(job, { ...preparation, ...stored }, [file], CACHE);
    const { tokens } = text.training({ index: 0, count: 1 });
    return { reader: preparation.reader, tokens: [...tokens.read(0, tokens.length)] };
  }
  const [single, double] = [await read(singles), await read(doubles)];
  expect(single).toEqual({ reader: 6, tokens: double.tokens });
  expect(double.reader).toBeLessThan(6);
  expect((await read(singles, { reader: 5 })).tokens.length).toBeGreaterThan(double.tokens.length);
});

describe('data.promptField and data.completionField', () => {
  it('train and validate on the tokens of instruction and output, also at a site', async () => {
    async function tokensOf(data: object) {
      const { job, preparation, tokenizer } = await prepare(data, CHAT);
      const files = trustedFiles(job, home);
      const text = await openRunText(job, preparation, files, CACHE);
      const own = await openOwnText(readJob(sharedJob(job)).job, preparation, files, CACHE);
      return [text.training({ index: 0, count: 1 }), text.heldOut(), own].map(({ tokens }) => {
        const ids = [...tokens.read(0, tokens.length)];
        return { ids, trained: tokenizer!.decode(ids.filter((id) => !isMasked(id)).map(idOf)) };
      });
    }
    for (const [i, paths] of tables('alpaca', 'instruction', 'output').entries()) {
      const expected = await tokensOf({ paths });
      expect(expected[0]!.trained).toMatch(/^[01]+$/);
      expect(await tokensOf({ paths: LABELED[i], ...PAIR })).toEqual(expected);
    }
  });

  it('apply to the files of eval that have them', async () => {
    const { tokenizer } = await prepare({ paths: LABELED[0], ...PAIR }, CHAT);
    const scored = async (file: string, ...rest: [object, { prompt: string; completion: string }?]) => [
      ...(await textOfFiles([file], tokenizer!, 64, ...rest)).items(),
    ];
    const alpaca = records('alpaca.jsonl', (instruction, output) => ({ instruction, output }));
    const [expected, ofRun] = [await scored(alpaca, {}), { prompt: 'text', completion: 'label' }];
    expect(await scored(LABELED[1], PAIR)).toEqual(expected);
    expect(await scored(LABELED[1], {}, ofRun)).toEqual(expected);
    expect(await scored(alpaca, {}, ofRun)).toEqual(expected);
    expect(await scored(LABELED[1], {})).toEqual(
      await scored(
        records('texts.jsonl', (text) => ({ text })),
        {},
      ),
    );
  });

  it('are inherited by the sources that name no field', async () => {
    const sources = [
      { name: 'a', paths: LABELED[0] },
      { name: 'b', paths: LABELED[1], field: 'text' },
      { name: 'c', paths: SENTIMENTS, promptField: 'text', completionField: 'sentiment' },
    ];
    const { job, notices } = await prepare({ ...PAIR, sources });
    const keys = sourceJobs(job).map(({ data }) => 'paths' in data && [data.field, data.completionField]);
    expect(keys).toEqual([
      [undefined, 'label'],
      ['text', undefined],
      [undefined, 'sentiment'],
    ]);
    expect(notices.join()).toMatch(/Source c: "text" is read as the prompt, and "sentiment" as its completion/);
  });

  it('are never sent to an island that would ignore them, and cannot be added to a run that has begun', () => {
    const job = sharedJob(jobOf({ paths: 'a.jsonl', ...PAIR }));
    const capabilities = CAPABILITIES.filter((name) => name !== 'prompt-fields');
    expect(() => requireCapabilities({ job, preparation: '' }, { capabilities, host: 'tab' })).toThrow(
      /data\.promptField/,
    );
    const now = { 'data.field': null, 'data.promptField': 'text' };
    expect(() => requireSameInputs({ 'data.field': null }, now)).toThrow(
      /data\.promptField is text, but it was not set/,
    );
  });

  it.each([
    [{ paths: 'a', promptField: 'q' }, /data\.promptField.*needs completionField/s],
    [{ paths: 'a', ...PAIR, field: 'text' }, /data\.field.*cannot be combined/s],
    [{ paths: 'a', promptField: 'q', completionField: 'q' }, /the same field/],
    [{ sources: [{ name: 'a', paths: 'a', completionField: 'q' }] }, /needs promptField/],
  ])('refuse %j', (data, message) => expect(() => jobOf(data)).toThrow(message));

  it('are offered for unknown columns, and if data.field leaves out an answer', async () => {
    for (const paths of tables('orders', 'order', 'json')) {
      await expect(prepare(paths)).rejects.toThrow(/"order", "json".*data\.promptField and data\.completionField/s);
      expect(await noticesOf({ paths, field: 'order' })).toContain(
        'data.promptField: "order" and data.completionField: "json"',
      );
    }
    expect(await noticesOf({ paths: LABELED[0], field: 'text' })).not.toContain('promptField');
  });
});

describe('a label that the run would not learn', () => {
  it.each([...LABELED, SENTIMENTS].map((file) => path.basename(file)))(
    'is refused in a new run on %s, but not in one that has begun',
    async (paths) => {
      await expect(prepare(paths)).rejects.toThrow(/model\.base.*data\.promptField to "text".*data\.field to "text"/s);
      const { preparation, trainingTokens } = await prepare({ paths, field: 'text' });
      expect((await prepareText(jobOf(paths), home, preparation, false)).training).toBe(trainingTokens);
    },
  );

  it.each<[string, unknown]>([
    ['a mixture', { sources: [{ name: 'a', paths: LABELED[0] }] }],
    ['one file of several', { paths: [LABELED[0], write('notes.txt', ROWS.join('\n'))] }],
  ])('is refused in %s', (_, data) => expect(prepare(data)).rejects.toThrow('would not learn "label"'));

  it.each<[string, unknown]>([
    ['a mixture that names the text', { sources: [{ name: 'a', paths: LABELED[0], field: 'text' }] }],
    ['packed text', { paths: LABELED[0], packing: true }],
    ['a KTO verdict', records('kto.jsonl', (prompt) => ({ prompt, completion: 'a', text: prompt, label: true }))],
    ['a quiz', records('quiz.jsonl', (question, label) => ({ question, choices: ['x', 'y'], label }))],
    ['token ids', records('ids.jsonl', (text) => ({ text, input_ids: [1], labels: [1] }))],
    ['empty labels', records('null.jsonl', (text) => ({ text, label: null }))],
  ])('is accepted in %s', async (_, data) => expect((await prepare(data)).trainingTokens).toBeGreaterThan(0));
});

describe('folders', () => {
  it('skip and count empty files', async () => {
    write('code/main.py', ROWS.join('\n'));
    const alone = await prepare('code/*.py');
    for (const [name, content] of Object.entries({ '__init__.py': '', 'mark.py': '\ufeff' }))
      write(`code/${name}`, content);
    const { notices, trainingTokens } = await prepare('code/*.py');
    expect(notices.join()).toMatch(/Skipped because it is empty: 2 files, first in .*__init__\.py/);
    expect(trainingTokens).toBe(alone.trainingTokens);
    await expect(prepare('code/__*.py')).rejects.toThrow(/__init__\.py is empty/);
  });

  it('from save_to_disk are refused by name, unless they also hold readable data', async () => {
    for (const split of ['test', 'train'])
      for (const name of ['state.json', 'dataset_info.json', 'data-00000-of-00001.arrow'])
        write(`saved/${split}/${name}`, '{}');
    await expect(prepare('saved')).rejects.toThrow(/save_to_disk.*load_from_disk\("saved.+train"\)\.to_parquet/s);
    records('saved/data.jsonl', (text) => ({ text }));
    expect((await prepare('saved')).trainingTokens).toBeGreaterThan(0);
  });
});
