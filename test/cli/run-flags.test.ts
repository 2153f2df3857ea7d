import { mkdirSync, mkdtempSync, realpathSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { Command } from 'commander';
import { afterAll, beforeAll, expect, it, vi } from 'vitest';
import { parse } from 'yaml';
import { bundleRun } from '../../src/api/client/run-bundle.ts';
import {
  applyRunFlags,
  type RunFlags,
  splitArguments,
  withRunAsModel,
  withRunFlags,
} from '../../src/cli/common/run-flags.ts';
import { withOwnCommand } from '../../src/cli/guessed-commands.ts';
import { runCommand } from '../../src/cli/run-command.ts';
import { commandHash, offerToResume, storeCommandHash } from '../../src/cli/train/resume-offer.ts';

const [before, cwd] = [process.cwd(), realpathSync(mkdtempSync(path.join(tmpdir(), 'heliotrope-flags-')))];
const FILES = {
  'chats.jsonl': '{"messages":[]}\n{"messages":[]}\n',
  'lr=1.yaml': '',
  'rows.csv': 'a,b\n1,2\n',
  'base/config.json': '{}',
  'sub/own.txt': 'text',
  'sub/run.yaml': 'model: { base: a/b, lora: { rank: 4 } }\ndata: own.txt\ninner: { rate: 0.01 }\nstop: { steps: 5 }\n',
  'sub/wrong.yaml': '# A comment.\ndata: own.txt\nbatchSize: many\n',
  'mixture.yaml': 'data: { sources: [{ name: a, paths: chats.jsonl, weight: 1 }] }\n',
  'no-base.yaml': 'model: {}\ndata: chats.jsonl\nbatchSise: 2\n',
  'records.json': '[{"text":"a"}]',
  'run.json': '{"seed":1}',
  'sweep.yaml': 'data: chats.jsonl\nsweep: { parameters: { inner.learningRate: [1, 2] } }\n',
  'runs/chats/run.yaml': 'data: ../../chats.jsonl\n',
  'runs/chats/run.id': 'id',
  'done/run.yaml': 'data: ../../chats.jsonl\n',
  'done/summary.json': '{"status":"finished","validationLoss":{}}',
  'sft.yaml': 'model_name_or_path: a/b\ndataset_name: chats.jsonl\nlearning_rate: 2.0e-4\nlogging_steps: 1\n',
  'chats.yaml': 'data: chats.jsonl\n',
};

beforeAll(() => {
  for (const [name, text] of Object.entries(FILES)) {
    mkdirSync(path.dirname(path.join(cwd, name)), { recursive: true });
    writeFileSync(path.join(cwd, name), text);
  }
  process.chdir(cwd);
});
afterAll(() => {
  process.chdir(before);
  rmSync(cwd, { recursive: true });
});

const CHATS = { model: 'a/b', data: ['chats.jsonl'] };
const FILE = 'model: {base: a/b, lora: {rank: 4}}, data: own.txt, inner: {learningRate: 0.01}, stop: {steps: 5}';

it.each<[string | undefined, RunFlags, string]>([
  [
    undefined,
    { ...CHATS, lr: '2e-4', epochs: '1.5' },
    'model: a/b, data: chats.jsonl, inner: {learningRate: 0.0002}, stop: {epochs: 1.5}',
  ],
  ['chats.jsonl', { model: 'a/b' }, 'model: a/b, data: chats.jsonl'],
  [undefined, { data: ['a.txt', 'b.txt'] }, 'data: {paths: [a.txt, b.txt]}'],
  [undefined, { data: ['rows.csv'], set: ['data.target=b'] }, 'data: {table: rows.csv, target: b}'],
  [undefined, { ...CHATS, set: ['model.lora=null'] }, 'model: {base: a/b}, data: chats.jsonl'],
  [
    undefined,
    {
      ...CHATS,
      set: ['model.lora.rank=16', 'data.validationFraction=0.2', 'inner.betas=[0.8, 0.9]', 'inner.betas.1=0.99'],
    },
    'model: {base: a/b, lora: {rank: 16}}, data: {paths: chats.jsonl, validationFraction: 0.2}, inner: {betas: [0.8, 0.99]}',
  ],
  [
    undefined,
    { ...CHATS, set: ['name=007', 'sample.prompt=Q: a=b #1'] },
    'model: a/b, data: chats.jsonl, name: "007", sample: {prompt: "Q: a=b #1"}',
  ],
  ['sub/run.yaml', { lr: '0.5', epochs: '2' }, FILE.replace('0.01', '0.5').replace('steps: 5', 'epochs: 2')],
  ['no-base.yaml', { model: 'a/b', set: ['batchSise=null'] }, 'model: {base: a/b, lora: {}}, data: chats.jsonl'],
  ['sub/run.yaml', { steps: '9', batchSize: '2' }, `${FILE.replace('steps: 5', 'steps: 9')}, batchSize: 2`],
  ['sub/run.yaml', { steps: '9', epochs: '2' }, FILE.replace('steps: 5', 'steps: 9, epochs: 2')],
  ['sub/run.yaml', { model: 'c/d' }, FILE.replace('a/b', 'c/d')],
  [
    'sub/run.yaml',
    { model: 'base', data: ['chats.jsonl'], set: ['data.validation=sub/own.txt'] },
    FILE.replace('a/b', './../base').replace('own.txt', '{paths: ./../chats.jsonl, validation: ./own.txt}'),
  ],
])('%s with %j has the keys of the equivalent run file', (file, flags, expected) => {
  expect(applyRunFlags(file, flags, 'train').document).toEqual(parse(`{${expected}}`));
});

const SFT = 'model: a/b, data: chats.jsonl, inner: {learningRate: 0.0002}';

it.each([
  ['--config sft.yaml', SFT],
  ['sft.yaml --lr 0.5', SFT.replace('0.0002', '0.5')],
  ['sft.yaml --learning-rate=0.5 --max_steps -1', SFT.replace('0.0002', '0.5')],
  ['--config sub/run.yaml --use_peft', FILE],
  ['--use_peft False --lora_r 2 sub/run.yaml', FILE.replace(', lora: {rank: 4}', '')],
  ['sft.yaml model.lora.rank=4 model.lora=true', SFT.replace('a/b', '{base: a/b, lora: {rank: 4}}')],
  [
    '--model_name_or_path a/b --dataset_name c/d --dataset_config en --use_peft --lora_r 4 --lora_target_modules q_proj v_proj --load_in_4bit --report_to none',
    'model: {base: a/b, lora: {rank: 4, targets: [q_proj, v_proj]}, quantization: nf4}, data: "hf://datasets/c/d?config=en", reportTo: none',
  ],
  [
    'chats.yaml --per_device_train_batch_size 2 --gradient_accumulation_steps 4 --max_steps 25 --warmup_ratio 0.1 --bf16 --no_gradient_checkpointing seed=3',
    'data: chats.jsonl, batchSize: 8, seed: 3, stop: {steps: 25}, inner: {microBatches: 4, warmupSteps: 0.1, precision: bfloat16, gradientCheckpointing: false}',
  ],
  ['chats.yaml --packing --lora_dropout 0.05 --torch_compile --report_to wandb', 'data: chats.jsonl, reportTo: none'],
  [
    'chats.yaml --optim paged_adamw_8bit --report_to wandb mlflow',
    'data: chats.jsonl, inner: {optimizer: adamw}, reportTo: [mlflow]',
  ],
])("TRL's `%s` has the keys of the equivalent run file", (line, expected) => {
  let document: unknown;
  withRunFlags(new Command('train').exitOverride())
    .action((first, others, flags) => {
      document = applyRunFlags(...splitArguments(first, others, flags), 'train').document;
    })
    .parse(line.split(' '), { from: 'user' });
  expect(document).toEqual(parse(`{${expected}}`));
});

it.each([
  ['--runs list ls --json', '--runs list runs list --json'],
  ['run done Hello', 'chat done Hello'],
  ['run a/b', 'chat a/b'],
  ['serve done --port 1', 'chat --serve done --port 1'],
  ...['run stop done', 'run sub/run.yaml', 'serve chats', 'serve run.json'].map((line) => [line, line]),
])('`%s` means `%s`', async (line, expected) => {
  expect((await withOwnCommand(line.split(' '))).join(' ')).toBe(expected);
});

it('takes key=value arguments with and without a run file', () => {
  expect(splitArguments('a=1', ['b.c=2'], { set: ['d=3'] })).toEqual([undefined, { set: ['d=3', 'a=1', 'b.c=2'] }]);
  expect(splitArguments('lr=1.yaml', ['a=1'], {})).toEqual(['lr=1.yaml', { set: ['a=1'] }]);
});

it('takes all files of a pattern that the shell has expanded', () => {
  const data = ['first.txt', 'sub/own.txt'];
  expect(splitArguments('sub/own.txt', ['chats.yaml'], { data: ['first.txt'] })).toEqual(['chats.yaml', { data }]);
  expect(splitArguments('records.json', ['run.json'], { data: ['a.json'] })).toEqual([
    'run.json',
    { data: ['a.json', 'records.json'] },
  ]);
});

it('--model names a run, unless a path has that name', () => {
  const modelOf = (model: string) => withRunAsModel({ model }, path.join(cwd, 'runs')).model;
  expect(['chats', 'latest', 'base', 'a/b', 'none'].map(modelOf)).toEqual([
    ...Array(2).fill(path.join(cwd, 'runs/chats')),
    ...['base', 'a/b', 'none'],
  ]);
});

it("serve does not take a run's settings from the variables of an island", async () => {
  vi.stubEnv('HELIOTROPE_DATA', 'chats.jsonl').stubEnv('HELIOTROPE_NAME', 'attic');
  const write = vi.spyOn(process.stderr, 'write').mockReturnValue(true);
  try {
    await runCommand(['node', 'heliotrope', 'serve', '--standby']);
    expect(write.mock.calls.join('')).toContain('--standby is given without a run');
  } finally {
    write.mockRestore();
    vi.unstubAllEnvs();
  }
});

it('uploads the files that the flags name', async () => {
  const { file, document } = applyRunFlags('sub/run.yaml', { data: ['chats.jsonl'], lr: '1e-4' }, 'runs submit');
  const { name, text, files } = await bundleRun(file, document);
  expect([name, files.map((each) => each.file)]).toEqual(['run', [path.join(cwd, 'chats.jsonl')]]);
  expect(parse(text)).toMatchObject({ data: `./${files[0]!.name}`, inner: { learningRate: 1e-4 } });
});

it.each([
  ['train --model a/b', 'heliotrope train --model a/b --data chats.jsonl'],
  ['train chats.jsonl', '--model HuggingFaceTB/SmolLM2-135M-Instruct --data chats.jsonl`'],
  ['train rows.csv', '--data rows.csv --set data.target=COLUMN'],
  ['train chats.yaml other.yaml', 'other.yaml is not of the form KEY=VALUE'],
  ['train chats.yaml --lr fast --epochs 2', '--lr fast: inner.learningRate is "fast"'],
  ['train chats.yaml --lr 1 --epochs 0', '--epochs 0: stop.epochs is 0'],
  ['train chats.yaml --name a/b', '--name a/b: name is "a/b"'],
  ['train chats.yaml lr=2e-4', 'For lr, use inner.learningRate'],
  ['train chats.yaml --set seed', '--set seed is not of the form KEY=VALUE'],
  ['train chats.yaml --set tasks=[a', '--set tasks=[a: the value is not valid YAML'],
  ['train chats.yaml seed=1 seed.a=2', '--set seed.a=2: seed has no key or item a'],
  ['train chats.yaml --lr 1 --set inner.rate=2', '--lr 1 and --set inner.rate=2 set the same key'],
  ['train chats.yaml --lr 1 --set inner={}', 'Set its keys one by one: --set inner.KEY=VALUE'],
  ['train --data chats.jsonl data.paths=rows.csv', '--data chats.jsonl and --set data.paths=rows.csv set the same key'],
  ['train chats.yaml --model a/b model.base=c/d', '--model a/b and --set model.base=c/d set the same key'],
  ['train sub/run.yaml model.loar=null', '--set model.loar=null: unknown key model.loar'],
  ['train mixture.yaml --data chats.jsonl', '--set data.sources.0.paths=PATH'],
  ['train sub/wrong.yaml --lr 1', 'sub/wrong.yaml:3:1: batchSize is "many"'],
  ['train chats.yaml --batch-size many', '--batch-size many: batchSize is "many"'],
  ['train chats.yaml --learning-rate fast', '--lr fast: inner.learningRate is "fast"'],
  ['train chats.yaml --max_steps=0', '--steps 0: stop.steps is 0'],
  ['train chats.yaml --per_device_train_batch_size 0', '--batch-size 0: batchSize is 0'],
  ['train chats.yaml --weight-decay much', '--weight-decay: inner.weightDecay is "much"'],
  ['train chats.yaml --use_dora --no_such 1', 'Use --use_dora False.\n      - --no_such: There is no such setting'],
  ['train chats.yaml --lora_dropout 5 --report_to', 'Use --lora_dropout 0.\n      - --report_to: The trackers'],
  ['train chats.yaml --lr 1 --learning_rate 2', 'also sets inner.learningRate'],
  ['serve --config sft.yaml --lora_r many', '--lora_r: model.lora.rank is "many"'],
  ['submit sft.yaml --warmup_ratio 1.5', 'or a fraction below 1'],
  ['serve --data chats.jsonl --lr fast', '--lr fast: inner.learningRate is "fast"'],
  ['serve chats.yaml seed=x', '--set seed=x: seed is "x"'],
  ['serve --model a/b', 'heliotrope chat a/b --serve'],
  ['serve --resume chats --epochs 2', 'heliotrope serve --resume chats` alone'],
  ['compare a b', 'heliotrope runs compare RUN RUN'],
  ['train --resume chats --lr 1', 'a run that has begun keeps its own'],
  ['runs submit sweep.yaml --lr 1', '--lr 1: sweep.parameters also sets inner.learningRate'],
  ['train chats', 'heliotrope train --resume chats'],
  ['serve chats', 'heliotrope chat chats --serve'],
  ['run none', 'name a run or a Hugging Face model'],
  ['run a/b --verbose', 'use: --json'],
  ['stop chats', 'heliotrope runs stop RUN'],
])('`%s` fails with "%s"', async (line, expected) => {
  const write = vi.spyOn(process.stderr, 'write').mockReturnValue(true);
  try {
    expect(await runCommand(['node', 'heliotrope', ...line.split(' ')])).toBe(2);
    expect(write.mock.calls.join('').replaceAll('npm run heliotrope --', 'heliotrope')).toContain(expected);
  } finally {
    write.mockRestore();
  }
});

it('offers to resume only an unfinished run of the same command', async () => {
  const [runs, hash] = [path.join(cwd, 'runs'), commandHash('chats.yaml', cwd, {})];
  const offered = (asked: string, answer = true) => offerToResume('chats.yaml', asked, runs, async () => answer);
  expect(await offered(hash)).toBeUndefined();
  storeCommandHash(path.join(runs, 'chats'), hash);
  expect(await offered(hash)).toBe(path.join(runs, 'chats'));
  expect(await offered(hash, false)).toBeUndefined();
  expect(await offered(commandHash('chats.yaml', cwd, { islands: 2 }))).toBeUndefined();
  writeFileSync('chats.yaml', '# A comment.\n{ data: chats.jsonl }');
  expect(commandHash('chats.yaml', cwd, {})).toBe(hash);
  writeFileSync('chats.yaml', 'data: chats.jsonl\nseed: 2');
  expect(await offered(commandHash('chats.yaml', cwd, {}))).toBeUndefined();
  writeFileSync('runs/chats/summary.json', '{"status":"finished","validationLoss":{}}');
  expect(await offered(hash)).toBeUndefined();
});

it.each([
  [
    'sub/run.yaml',
    [{ model: { lora: { alpha: 1.125 } }, data: 'chats.jsonl' }, { stop: { steps: 7 } }],
    'model: {base: a/b, lora: {rank: 4, alpha: 1.125}}, data: ./../chats.jsonl, inner: {learningRate: 0.01}, stop: {steps: 7}',
  ],
  [
    undefined,
    [{ model: 'a/b', data: 'chats.jsonl' }, { 'model.lora.rank': 2 }],
    'model: {base: a/b, lora: {rank: 2}}, data: chats.jsonl',
  ],
  [
    undefined,
    [
      { model: { base: 'a/b' }, data: { paths: 'a.txt', field: 'body' } },
      { model: 'c/d', data: 'chats.jsonl' },
    ],
    'model: {base: c/d}, data: {paths: chats.jsonl, field: body}',
  ],
])('%s with the settings %j from Python keeps the keys that they omit', (file, layers, expected) => {
  writeFileSync('settings.json', JSON.stringify(layers));
  expect(applyRunFlags(file, { settings: 'settings.json' }, 'train').document).toEqual(parse(`{${expected}}`));
});
