/** The training tasks: Heliotrope's run file, the same data for the peers, and the data on which models are scored. */
import { copyFileSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { conversationOf } from '../../scripts/generate/write-chats.ts';
import { ENTRY } from '../../src/util/cli-entry.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import { fastestCpuPrecision } from '../common/cpu-precision.ts';
import { validationLines } from '../common/record-split.ts';
import type { Definition } from '../common/wordnet.ts';
import { withMachines } from './machines.ts';
import { downloadBase, hashOfFiles, kept } from './workspace.ts';

export interface Context {
  /** Has PyTorch, transformers, PEFT and TRL. */
  readonly python: string;
  /** Identifies the checkout, which decides the tokenizer and the held-out records. */
  readonly checkout: string;
  readonly short: boolean;
}

export type Split = 'validation' | 'test';

export interface Task {
  readonly id: string;
  /** Whether two homes join a host. Otherwise `heliotrope train` has the whole machine. */
  readonly hasHomes: boolean;
  /** @param share of the peers' tokens @param islands that share them. Default: the task's own number. */
  runFile(share: number, islands?: number): string;
  /** Set for a task of many minutes, whose caches a brief run fills. */
  readonly isLong?: boolean;
  /** Files that lie beside the run file. */
  readonly files: readonly string[];
  /** For the peers' scripts. A path changes when the content of its file does. */
  readonly peerSettings: object;
  /** For score.py. Absent if the task has no loss to compare. */
  readonly scoring?: Readonly<Record<Split, object>>;
  /** The tokenizer that Heliotrope must arrive at, if it trains one. */
  readonly tokenizerFile?: string;
}

/** Heliotrope's default. */
const VALIDATION_FRACTION = 0.1;
const TEST_NOVEL = 'persuasion.txt';
const [HOMES, BATCH_SIZE, SEQUENCE_LENGTH] = [2, 8, 128];

const dataFile = (name: string): string => path.join(PACKAGE_FOLDER, 'data', name);
const linesOf = (file: string): readonly string[] => readFileSync(file, 'utf8').trimEnd().split('\n');

/** Writes a file whose path depends on its content alone. */
async function fileWith(name: string, content: string): Promise<string> {
  const { folder } = await kept('data', [name, content], (empty) => {
    writeFileSync(path.join(empty, name), content);
    return {};
  });
  return path.join(folder, name);
}

const jsonLines = (name: string, lines: readonly string[]): Promise<string> =>
  fileWith(name, lines.map((line) => `${line.trimEnd()}\n`).join(''));

/** A new Llama of 1.14 M parameters on five novels. A sixth is the test text. */
export function pretraining(context: Context): Promise<Task> {
  const names = readdirSync(dataFile('austen')).filter((name) => name.endsWith('.txt') && name !== TEST_NOVEL);
  const novels = names.toSorted().map((name) => dataFile(`austen/${name}`));
  const size = { model: { layers: 5, width: 128, heads: 4 }, tokenizer: { vocabularySize: 1_024 } };
  return newModel(context, 'pretraining', size, novels, dataFile(`austen/${TEST_NOVEL}`));
}

/** A model and a text on which no default was chosen. The novel's last tenth is the test text. */
export async function heldOutPretraining(context: Context): Promise<Task> {
  const text = readFileSync(dataFile('moby-dick/moby-dick.txt'), 'utf8');
  const cut = text.indexOf('\n', 0.9 * text.length);
  const [train, test] = [await fileWith('novel.txt', text.slice(0, cut)), await fileWith('test.txt', text.slice(cut))];
  const size = { model: { layers: 3, width: 192, heads: 3 }, tokenizer: { vocabularySize: 512 } };
  return newModel(context, 'held-out', size, [train], test);
}

async function newModel(
  context: Context,
  id: string,
  size: object,
  novels: readonly string[],
  test: string,
): Promise<Task> {
  const steps = context.short ? 12 : 300;
  const settings = {
    ...size,
    ...{ data: { paths: novels }, sequenceLength: SEQUENCE_LENGTH, batchSize: BATCH_SIZE, islands: HOMES },
  };
  const shape = await shapeOf(context, settings);
  // Heliotrope holds out the end of each novel.
  const [train, validation] = [[], []] as [string[], string[]];
  for (const text of novels.map((file) => readFileSync(file, 'utf8'))) {
    const cut = text.indexOf('\n', (1 - VALIDATION_FRACTION) * text.length);
    train.push(await fileWith('train.txt', text.slice(0, cut)));
    validation.push(await fileWith('validation.txt', text.slice(cut)));
  }
  const windows = { tokenizer: shape, sequenceLength: SEQUENCE_LENGTH, sequences: context.short ? 16 : 512 };
  return {
    id,
    hasHomes: true,
    runFile: (share, islands = HOMES) =>
      JSON.stringify({ ...settings, islands, stop: { steps: Math.round((share * steps * HOMES) / islands) } }),
    files: [],
    peerSettings: { shape, train, steps, sequenceLength: SEQUENCE_LENGTH, globalBatchSize: HOMES * BATCH_SIZE },
    scoring: {
      validation: { ...windows, texts: validation },
      test: { ...windows, texts: [test] },
    },
    tokenizerFile: path.join(shape, 'tokenizer.json'),
  };
}

/** A folder with the model's configuration and tokenizer, from a run of one step. The peers get both untimed. */
async function shapeOf({ python, checkout }: Context, settings: object): Promise<string> {
  const oneStep = { ...settings, islands: 1, stop: { steps: 1 }, evaluation: { tokens: SEQUENCE_LENGTH } };
  const { folder } = await kept('one-step', [checkout, oneStep], (empty) =>
    withMachines(python, empty, [{ name: 'host', home: empty, threads: 1 }], ([host]) => {
      writeFileSync(path.join(host!.folder, 'shape.yaml'), JSON.stringify(oneStep));
      return host!.run([process.execPath, ENTRY, 'train', 'shape.yaml']);
    }),
  );
  const names = ['config.json', 'tokenizer.json', 'tokenizer_config.json'];
  const sourceOf = (name: string): string => path.join(folder, 'host/runs/shape', name);
  const shape = await kept('shape', hashOfFiles(names.map(sourceOf)), (empty) => {
    for (const name of names) copyFileSync(sourceOf(name), path.join(empty, name));
    return {};
  });
  return shape.folder;
}

interface FineTune {
  readonly id: string;
  readonly base: string;
  readonly hasHomes: boolean;
  readonly runFile: Task['runFile'];
  /** The name of the data file in the run file. */
  readonly dataName: string;
  readonly records: readonly string[];
  /** Turns WordNet definitions into records of the same kind, for scoring. */
  readonly toRecords: (definitions: readonly string[]) => readonly string[];
  readonly scoredRecords: number;
}

/** Models are tested on data/wordnet/test.jsonl. The peers are tuned on the end of train.jsonl, which no side trains on. */
async function fineTune({ python, checkout, short }: Context, task: FineTune): Promise<Task> {
  const base = await downloadBase(python, task.base);
  const { precision } = await kept('precision', [], () => fastestCpuPrecision(python, base));
  const data = await jsonLines(task.dataName, task.records);
  const { heldOut } = await kept('split', [checkout, base, data], async () => ({
    heldOut: await validationLines(base, data, VALIDATION_FRACTION),
  }));
  const part = (name: string, isHeldOut: boolean): Promise<string> =>
    jsonLines(
      name,
      task.records.filter((_, line) => heldOut.includes(line) === isHeldOut),
    );
  const scored = async (name: string): Promise<object> => {
    const definitions = linesOf(dataFile(`wordnet/${name}`)).slice(short ? -8 : -task.scoredRecords);
    return { tokenizer: base, records: await jsonLines(name, task.toRecords(definitions)) };
  };
  return {
    ...{ id: task.id, hasHomes: task.hasHomes, runFile: task.runFile, files: [data] },
    peerSettings: {
      ...{ base, precision },
      ...{ train: await part('train.jsonl', false), validation: await part('validation.jsonl', true) },
    },
    scoring: { validation: await scored('train.jsonl'), test: await scored('test.jsonl') },
  };
}

/** SmolLM2-135M with LoRA on two homes, for one epoch of WordNet's prompts and completions. */
export const lora = (context: Context): Promise<Task> => definitions(context, 'lora', 500);

const EXAMPLES_PER_PROMPT = 6;

/** The same on all records but those on which the peers are tuned. Few-shot prompts make one epoch last ten minutes. */
export async function longLora(context: Context): Promise<Task> {
  const records = 3_488;
  const solved = linesOf(dataFile('wordnet/train.jsonl'))
    .slice(0, records)
    .map((line) => JSON.parse(line) as Definition)
    .map(({ prompt, completion }) => `${prompt}${completion}\n`);
  const withExamples = (line: string, index: number): string => {
    const { prompt, completion } = JSON.parse(line) as Definition;
    const examples = Array.from({ length: EXAMPLES_PER_PROMPT }, (_, i) => solved[(index + 1 + i) % records]);
    return JSON.stringify({ prompt: examples.join('') + prompt, completion });
  };
  return { ...(await definitions(context, 'long-lora', records, (lines) => lines.map(withExamples))), isLong: true };
}

function definitions(
  context: Context,
  id: string,
  records: number,
  toRecords: FineTune['toRecords'] = (lines) => lines,
): Promise<Task> {
  const [base, dataName] = ['HuggingFaceTB/SmolLM2-135M', 'definitions.jsonl'];
  return fineTune(context, {
    ...{ id, base, dataName, hasHomes: true, scoredRecords: 512, toRecords },
    runFile: (share, islands = HOMES) =>
      JSON.stringify({ model: base, data: dataName, islands, stop: { epochs: share } }),
    records: toRecords(linesOf(dataFile('wordnet/train.jsonl')).slice(0, context.short ? 36 : records)),
  });
}

function chats(context: Context, id: string, records: readonly string[], toRecords: FineTune['toRecords']) {
  return fineTune(context, {
    ...{ id, base: 'HuggingFaceTB/SmolLM2-135M-Instruct', dataName: 'chats.jsonl', hasHomes: false, toRecords },
    runFile: () => readFileSync(path.join(PACKAGE_FOLDER, 'examples/chats.yaml'), 'utf8'),
    records: context.short ? records.slice(0, 6) : records,
    scoredRecords: 192,
  });
}

const readmeRecords = (): readonly string[] => linesOf(path.join(PACKAGE_FOLDER, 'examples/chats.jsonl'));

/** The README's fine-tune. The chat template gives all its records the same system prompt. */
export const readme = (context: Context): Promise<Task> =>
  chats(context, 'readme', readmeRecords(), (definitions) => definitions.map(conversationOf));

/** The same conversations, each with a system prompt of its own and of about the same length: two other definitions. */
export function noPrefix(context: Context): Promise<Task> {
  const all = linesOf(dataFile('wordnet/train.jsonl'));
  const spare = all
    .slice(all.length / 2)
    .map((line) => (JSON.parse(line) as Definition).prompt.replace(/ Category:$/, ''));
  const toRecords = (definitions: readonly string[]): readonly string[] =>
    definitions.map((line, index) => {
      const { messages } = JSON.parse(conversationOf(line)) as { messages: readonly object[] };
      const content = spare.slice(2 * index, 2 * index + 2).join(' ');
      return JSON.stringify({ messages: [{ role: 'system', content }, ...messages] });
    });
  return chats(context, 'no-prefix', toRecords(all.slice(0, readmeRecords().length)), toRecords);
}

/** Two steps on a table of 150 rows, which leaves only the fixed costs of a run. */
export const table = async (): Promise<Task> => ({
  id: 'table',
  hasHomes: false,
  runFile: () => JSON.stringify({ data: { table: 'iris.csv', target: 'species' }, stop: { steps: 2 } }),
  files: [dataFile('iris/iris.csv')],
  peerSettings: {},
});
