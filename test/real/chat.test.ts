import { execFileSync } from 'node:child_process';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { chatEncoder } from '../../src/data/chat/encode-chat.ts';
import { documentOf } from '../../src/data/text/records.ts';
import { idOf, isMasked } from '../../src/data/token-stream.ts';
import { saveWeights } from '../../src/ml/models/hugging-face.ts';
import { type LanguageConfig, parametersOf } from '../../src/ml/models/model.ts';
import { loadFolderTokenizer } from '../../src/ml/models/tokenizer-files.ts';
import { initializeParameters } from '../../src/ml/tensor/parameters.ts';
import { ROOT, run, scratch, trainInOneProcess } from '../e2e/command.ts';
import { PYTHON } from '../pytorch/python.ts';

/**
 * A tiny base ends texts with <|endoftext|> and turns with a token whose name llama.cpp does not know. It is trained on
 * ShareGPT records and exported; the real `transformers` and llama.cpp then read the export.
 */

const END = '<|turn_done|>';
const QUESTION = 'Is the oak a tree?';
const TURN = `{{ m.content }}{% for c in m.tool_calls or [] %}{{ c.function | tojson }}{% endfor %}${END}`;
const templateOf = (answer: string): string => `{% if tools %}{{ tools | tojson }}{% endif %}\
{% for m in messages %}<|im_start|>{{ m.role + '\\n' }}{% if m.role == 'assistant' %}${answer}{% else %}${TURN}{% endif %}\
{{ '\\n' }}{% endfor %}{% if add_generation_prompt %}<|im_start|>{{ 'assistant\\n' }}{% endif %}`;
const UNMARKED = templateOf(TURN);
const MARKED = templateOf(`{% generation %}${TURN}{% endgeneration %}`);

const message = (role: string, content: unknown, more = {}) => ({ role, content, ...more });
const CALL = { name: 'height', arguments: { tree: 'é <oak>', exact: true, of: [1.5, null] } };
const TOOLS = [{ type: 'function', function: { name: 'height', description: "A tree's Höhe" } }];
const SIMPLE = [message('system', 'Be brief.'), message('user', 'Add.\n\n1 2'), message('assistant', '3')];
const calling = (call: object, content: unknown) => ({
  messages: [
    message('user', 'How tall?'),
    message('assistant', content, { tool_calls: [{ type: 'function', function: call }] }),
    message('tool', '11 m'),
    message('assistant', 'It is 11 m.'),
  ],
  tools: TOOLS,
});
/** Pairs of a record in a common layout and its equivalent in the `transformers` format. */
const TWINS = [
  [{ system: 'Be brief.', instruction: 'Add.', input: '1 2', output: '3' }, { messages: SIMPLE }],
  [
    { prompt: SIMPLE.slice(0, 2), completion: [message('Assistant', [{ type: 'text', text: '3' }])] },
    { messages: SIMPLE },
  ],
  [calling({ ...CALL, arguments: JSON.stringify(CALL.arguments) }, null), calling(CALL, '')],
] as const;

const folder = scratch();
const out = path.join(folder, 'out');
afterAll(() => rmSync(folder, { recursive: true }));

function makeBase(base: string): void {
  const fixture = path.join(ROOT, 'test/fixtures/tokenizers/qwen');
  const { tokenizer } = loadFolderTokenizer(fixture);
  const model: LanguageConfig = {
    ...{ architecture: 'llama', vocabularySize: tokenizer.vocabularySize, contextLength: 256 },
    ...{ width: 32, layers: 1, heads: 2, keyValueHeads: 2, hiddenWidth: 64, tied: true },
    ...{ ropeTheta: 10_000, normEpsilon: 1e-5 },
  };
  const end = tokenizer.idOf('<|endoftext|>')!;
  const parameters = initializeParameters(parametersOf(model), 1);
  saveWeights(base, { model, parameters }, { bos_token_id: end, eos_token_id: end });
  const files = {
    'tokenizer.json': readFileSync(path.join(fixture, 'tokenizer.json'), 'utf8').replaceAll('<|im_end|>', END),
    'tokenizer_config.json': '{"tokenizer_class": "PreTrainedTokenizerFast", "eos_token": "<|endoftext|>"}',
    'generation_config.json': JSON.stringify({ eos_token_id: end, _from_model_config: true }),
    'chat_template.jinja': UNMARKED,
  };
  for (const [name, text] of Object.entries(files)) writeFileSync(path.join(base, name), text);
}

async function succeed(...args: readonly string[]): Promise<string> {
  const { status, stdout, stderr } = await run(args, folder);
  expect(status, stderr).toBe(0);
  return stdout;
}

let reference: { readonly chats: readonly object[]; readonly answer: string };

beforeAll(async () => {
  makeBase(path.join(folder, 'base'));
  const conversations = [
    { from: 'human', value: QUESTION },
    { from: 'gpt', value: 'Yes.' },
  ];
  writeFileSync(path.join(folder, 'chats.json'), JSON.stringify(Array(20).fill({ conversations }), null, 2));
  const job = {
    ...{ model: { base: './base' }, data: { paths: 'chats.json', packing: false }, context: 64, batch: 4, islands: 1 },
    ...{ inner: { optimizer: 'adamw', rate: 0.02 }, stop: { steps: 80 } },
  };
  writeFileSync(path.join(folder, 'chat.yaml'), JSON.stringify(job));
  const { status, stderr } = await trainInOneProcess(path.join(folder, 'chat.yaml'), folder);
  expect(status, stderr).toBe(0);
  await succeed('export', 'chat', '--out', out);
  const request = { folder: out, template: MARKED, chats: TWINS.map(([, twin]) => twin), question: QUESTION };
  const script = path.join(import.meta.dirname, 'chat_reference.py');
  reference = JSON.parse(execFileSync(PYTHON!, [script], { input: JSON.stringify(request), encoding: 'utf8' }));
}, 1_800_000);

it.each([
  ['with', MARKED],
  ['without', UNMARKED],
])('ids and loss masks are those of apply_chat_template, %s generation marks', (_, chatTemplate) => {
  const encode = chatEncoder({ ...loadFolderTokenizer(out).tokenizer, chatTemplate });
  const ours = TWINS.flatMap(([record]) =>
    encode(documentOf(JSON.stringify(record), 'a', undefined, { hasChatTemplate: true })!.conversation!, 'a'),
  );
  expect(ours.map((ids) => ({ ids: ids.map(idOf), mask: ids.map((id) => (isMasked(id) ? 0 : 1)) }))).toEqual(
    reference.chats,
  );
});

it('transformers stops where sample --chat does', { timeout: 300_000 }, async () => {
  expect((await succeed('sample', 'chat', '--chat', '--prompt', QUESTION, '--temperature', '0')).trim()).toBe('Yes.');
  expect(reference.answer).toBe(`Yes.${END}`);
});

it('llama.cpp stops there too', { timeout: 900_000 }, async () => {
  const library = path.join(ROOT, '.heliotrope/llama-cpp/node_modules/node-llama-cpp');
  const file = path.join(folder, 'chat.gguf');
  await succeed('export', 'chat', '--format', 'gguf', '--type', 'f32', '--out', file);
  const prompt = `<|im_start|>user\n${QUESTION}${END}\n<|im_start|>assistant\n`;
  const script = path.join(import.meta.dirname, 'llama-cpp-answer.mjs');
  expect(execFileSync(process.execPath, [script, library, file, prompt], { encoding: 'utf8' })).toBe('Yes.');
});
