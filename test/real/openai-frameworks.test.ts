/** A job teaches a tiny model to reason and to call a tool. LangChain and LiteLLM, unchanged, then use it. */
import { execFile } from 'node:child_process';
import { copyFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { promisify } from 'node:util';
import { expect, it, onTestFinished } from 'vitest';
import { findFrameworksPython } from '../../scripts/install/openai-frameworks.mjs';
import { saveWeights } from '../../src/ml/models/hugging-face.ts';
import { type LanguageConfig, parametersOf } from '../../src/ml/models/model.ts';
import { loadFolderTokenizer } from '../../src/ml/models/tokenizer-files.ts';
import { initializeParameters } from '../../src/ml/tensor/parameters.ts';
import { ROOT, scratch } from '../e2e/command.ts';
import { startCommunity, startProvider } from '../host/community/server.ts';

const PYTHON = findFrameworksPython();
const TEMPLATE = `{% for m in messages %}<|im_start|>{{ m.role + '\\n' }}\
{% if m.reasoning_content %}<think>{{ m.reasoning_content }}</think>{{ '\\n' }}{% endif %}{{ m.content }}\
{% if loop.first and tools %}{{ tools[0].function.name }}{% endif %}\
{% for c in m.tool_calls or [] %}<tool_call>{{ c.function | tojson }}</tool_call>{% endfor %}<|im_end|>{% endfor %}\
{% if add_generation_prompt %}<|im_start|>{{ 'assistant\\n' }}{% endif %}`;
const QUESTION = { role: 'user', content: 'How tall?' };
const CHATS = [
  { messages: [QUESTION, { role: 'assistant', reasoning_content: 'Guess.', content: 'Very.' }] },
  {
    tools: [{ type: 'function', function: { name: 'height' } }],
    messages: [
      QUESTION,
      { role: 'assistant', tool_calls: [{ function: { name: 'height', arguments: { tree: 'oak' } } }] },
      { role: 'tool', content: '11 m' },
      { role: 'assistant', content: 'It is 11 m.' },
    ],
  },
];

function writeBase(folder: string): void {
  const fixture = path.join(ROOT, 'test/fixtures/tokenizers/qwen');
  const { vocabularySize } = loadFolderTokenizer(fixture).tokenizer;
  const model: LanguageConfig = {
    ...{ architecture: 'llama', vocabularySize, contextLength: 256, ropeTheta: 10_000, normEpsilon: 1e-5 },
    ...{ width: 48, layers: 2, heads: 4, keyValueHeads: 4, hiddenWidth: 96, tied: true },
  };
  saveWeights(folder, { model, parameters: initializeParameters(parametersOf(model), 1) }, {});
  for (const name of ['tokenizer.json', 'tokenizer_config.json'])
    copyFileSync(path.join(fixture, name), path.join(folder, name));
  writeFileSync(path.join(folder, 'chat_template.jinja'), TEMPLATE);
}

it.skipIf(PYTHON === undefined)(
  'LangChain and LiteLLM chat, stream, read reasoning and call a tool',
  async () => {
    const shared = scratch();
    onTestFinished(() => rmSync(shared, { recursive: true }));
    writeBase(path.join(shared, 'base'));
    const server = await startCommunity({}, { dataRoots: [shared] });
    onTestFinished(() => server.close());
    const alice = await server.invite('alice', { credits: '100' });
    await alice.upload('chats.json', JSON.stringify(Array(20).fill(CHATS).flat()));
    const provider = await startProvider(server.url, server.folder);
    onTestFinished(() => provider.stop());
    const file = JSON.stringify({
      ...{ model: { base: path.join(shared, 'base') }, data: { paths: 'chats.json', packing: false } },
      ...{ batch: 4, islands: 1, inner: { optimizer: 'adamw', rate: 0.006 }, stop: { steps: 300 } },
    });
    const job = await alice.until((await alice.submit({ name: 'trees', file, budget: '100' })).id);
    expect(job).toMatchObject({ state: 'succeeded' });

    // LiteLLM otherwise downloads its price list.
    const env = {
      OPENAI_BASE_URL: `${server.url}/openai/v1`,
      OPENAI_API_KEY: alice.token,
      LITELLM_LOCAL_MODEL_COST_MAP: 'True',
    };
    const script = path.join(import.meta.dirname, 'openai_frameworks.py');
    const { stdout } = await promisify(execFile)(PYTHON!, [script, 'trees', QUESTION.content], { env });
    const taught = {
      plain: 'Very.',
      streamed: 'Very.',
      calls: [{ tree: 'oak' }, { tree: 'oak' }],
      answer: 'It is 11 m.',
    };
    expect(JSON.parse(stdout.trim().split('\n').at(-1)!)).toEqual({
      langchain: taught,
      litellm: { ...taught, reasoning: ['Guess.', 'Guess.'], endings: ['tool_calls', 'tool_calls'] },
    });
    expect(server.faults).toEqual([]);
  },
  1_800_000,
);
