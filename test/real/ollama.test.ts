import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, globSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import path from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest';
import { findOllama } from '../../scripts/install/ollama.mjs';
import { promptRenderer } from '../../src/data/chat/encode-chat.ts';
import { writeModel } from '../../src/ml/artifacts/model/export-model.ts';
import { saveWeights } from '../../src/ml/models/hugging-face.ts';
import { type LanguageConfig, parametersOf } from '../../src/ml/models/model.ts';
import { loadFolderTokenizer } from '../../src/ml/models/tokenizer-files.ts';
import { initializeParameters } from '../../src/ml/tensor/parameters.ts';
import { ROOT, scratch, trainInOneProcess } from '../e2e/command.ts';

/** The real Ollama imports exported GGUF files with their Modelfiles. The published templates are those that TRL ships. */

const OLLAMA = findOllama();
const folder = scratch();
const said = (role: string, content: string) => ({ role, content });
const QUESTION = [said('user', 'Is the oak a tree?')];
const LONG = [
  ...QUESTION,
  said('assistant', ' Yes. \n'),
  said('user', '\n"Why" <é>? '),
  said('assistant', 'So.'),
  ...QUESTION,
];
const CHATS = [QUESTION, LONG, [said('system', ' Be brief.\n'), ...LONG]];
const CHATML = `{% if messages[0].role != 'system' %}<|im_start|>{{ 'system\\nSay """yes""".' }}<|im_end|>{% endif %}\
{% for m in messages %}<|im_start|>{{ m.role + '\\n' + m.content }}<|im_end|>{% endfor %}\
{% if add_generation_prompt %}<|im_start|>{{ 'assistant\\n' }}{% endif %}`;

/** Numbers the models, because llama.cpp expects Phi-3's vocabulary in a model with that name. */
let published = 0;
let server: ChildProcess | undefined;
let env: NodeJS.ProcessEnv;

/** A tiny model with Llama 3's tokenizer, which puts a begin-of-text token before every text. */
function makeModel(name: string, template: string | undefined): string {
  const place = path.join(folder, name);
  cpSync(path.join(ROOT, 'test/fixtures/tokenizers/llama3'), place, { recursive: true });
  if (template !== undefined) writeFileSync(path.join(place, 'chat_template.jinja'), template);
  const model: LanguageConfig = {
    ...{ architecture: 'llama', vocabularySize: loadFolderTokenizer(place).tokenizer.vocabularySize + 8 },
    ...{ contextLength: 2048, width: 64, layers: 1, heads: 2, keyValueHeads: 2, hiddenWidth: 64, tied: true },
    ...{ ropeTheta: 10_000, normEpsilon: 1e-5 },
  };
  saveWeights(place, { model, parameters: initializeParameters(parametersOf(model), 1) });
  return place;
}

async function chat(model: string, messages: readonly object[], more: object) {
  const body = JSON.stringify({ model, messages, stream: false, ...more });
  const response = await fetch(`http://${env.OLLAMA_HOST}/api/chat`, { method: 'POST', body });
  expect(response.status, await response.clone().text()).toBe(200);
  return (await response.json()) as {
    message: { content: string };
    done_reason: string;
    prompt_eval_count: number;
    _debug_info: { rendered_template: string };
  };
}

/** @param added what Ollama's tokenizer puts before the rendered prompt */
async function expectSamePrompts(place: string, added: string): Promise<void> {
  const name = path.basename(place);
  writeModel(place, { format: 'gguf', type: 'f32' }, folder, () => {});
  await promisify(execFile)(OLLAMA!, ['create', name, '-f', path.join(place, 'Modelfile')], { env });
  const { tokenizer } = loadFolderTokenizer(place);
  const render = (messages: typeof LONG): string => promptRenderer(tokenizer)({ messages }, name);
  for (const messages of CHATS) {
    const { _debug_info: shown } = await chat(name, messages, { _debug_render_only: true });
    const expected = render(messages);
    expect(shown.rendered_template).toBe(expected.startsWith(added) ? expected.slice(added.length) : expected);
  }
  // The count includes any begin-of-text token.
  const { prompt_eval_count: tokens } = await chat(name, LONG, { options: { num_predict: 1 } });
  if (render(LONG).startsWith(added)) expect(tokens).toBe(tokenizer.encode(render(LONG)).length);
}

describe.skipIf(OLLAMA === undefined)('Ollama', { timeout: 600_000 }, () => {
  beforeAll(async () => {
    const probe = createServer().listen(0, '127.0.0.1');
    await once(probe, 'listening');
    const { port } = probe.address() as AddressInfo;
    await once(probe.close(), 'close');
    env = { PATH: process.env.PATH, HOME: folder, OLLAMA_MODELS: path.join(folder, 'models'), OLLAMA_NO_CLOUD: '1' };
    env.OLLAMA_HOST = `127.0.0.1:${port}`;
    server = spawn(OLLAMA!, ['serve'], { env, stdio: 'ignore' });
    const isUp = () =>
      fetch(`http://${env.OLLAMA_HOST}/`).then(
        ({ ok }) => ok,
        () => false,
      );
    await vi.waitUntil(isUp, { timeout: 120_000 });
  }, 180_000);

  afterAll(async () => {
    if (server?.kill()) await once(server, 'exit');
    rmSync(folder, { recursive: true });
  });

  it('a base model learns a given template, and its answers end', async () => {
    const record = JSON.stringify({ messages: [...QUESTION, said('assistant', 'Yes.')] });
    writeFileSync(path.join(folder, 'chats.jsonl'), `${record}\n`.repeat(20));
    const job = {
      ...{ model: { base: makeModel('base', undefined) }, tokenizer: { chatTemplate: CHATML }, batch: 4, islands: 1 },
      ...{
        data: { paths: 'chats.jsonl', validationFraction: 0 },
        inner: { optimizer: 'adamw', rate: 0.02 },
        stop: { steps: 80 },
      },
    };
    writeFileSync(path.join(folder, 'chat.yaml'), JSON.stringify(job));
    const { status, stderr } = await trainInOneProcess(path.join(folder, 'chat.yaml'), folder);
    expect(status, stderr).toBe(0);
    await expectSamePrompts(path.join(folder, 'runs/chat'), '');
    const answer = await chat('chat', QUESTION, { options: { temperature: 0, num_predict: 20 } });
    expect(answer).toMatchObject({ message: { content: 'Yes.' }, done_reason: 'stop' });
  });

  it.each(['smollm2', 'llama3_1', 'gemma3', 'mistral', 'qwen3', 'phi3_5'])('renders %s as Jinja does', async (name) => {
    const [file] = globSync(path.join(ROOT, `.heliotrope/python/lib/*/site-packages/trl/chat_templates/${name}.jinja`));
    await expectSamePrompts(makeModel(`model-${published++}`, readFileSync(file!, 'utf8')), '<|begin_of_text|>');
  });
});
