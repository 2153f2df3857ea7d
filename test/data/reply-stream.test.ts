import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import type { Tool } from '../../src/data/answers/tool-calls.ts';
import { chatTemplate } from '../../src/data/chat/template.ts';
import { ReplyStream } from '../../src/data/text/reply-stream.ts';
import type { Tokenizer } from '../../src/data/tokenizer.ts';
import { chatPrompt } from '../../src/host/inference/chat-prompt.ts';
import { chatSchema, generationOf } from '../../src/host/openai/chat-request.ts';
import { generateText } from '../../src/ml/inference/generate.ts';
import { PYTHON } from '../pytorch/python.ts';
import { markerTokenizer, simpleTemplate } from './marker-tokenizer.ts';

const typed = (type: string) => ({ type, description: 'd' });
const properties = { text: typed('string'), zip: typed('string'), n: typed('number'), exact: typed('boolean') };
const TOOLS = [
  { type: 'function', function: { name: 'find', description: 'd', parameters: { type: 'object', properties } } },
] as const;
const CALL = { name: 'find', arguments: { text: 'a: f(b=1), é', zip: '12345', n: -1.5, exact: true } };
const QUESTION = { role: 'user', content: 'Where?' };

function read(tokenizer: Tokenizer, prompt: readonly number[], ids: readonly number[], tools: readonly Tool[]) {
  const stream = new ReplyStream(tokenizer, prompt, tools);
  const pieces = [...ids.flatMap((id) => stream.push(id)), ...stream.end()];
  const textOf = (wanted: string): string =>
    pieces
      .map(({ kind, text }) => (kind === wanted ? text : ''))
      .join('')
      .trim();
  return { reasoning: textOf('reasoning'), answer: textOf('answer'), calls: stream.calls };
}

const chatOf = (request: object) =>
  generationOf(chatSchema.parse({ model: 'm', messages: [QUESTION], ...request })).chat!;
const spelled = (tokenizer: Tokenizer, ids: readonly number[]): string => ids.map(tokenizer.tokenOf).join('');

describe.skipIf(PYTHON === undefined)('with the published chat templates that TRL ships', () => {
  const FIND_TRL = 'import importlib.util as u; print(u.find_spec("trl").origin)';
  let trl: string | undefined;

  it.each([
    'qwen2_5',
    'qwen3',
    'qwen3_6',
    'llama3_2',
    'gptoss',
    'gemma4',
    'glm4_7',
    'mistral_medium_3_5',
    'nemotron_3_nano',
    'lfm2_2_5',
    'olmo3_instruct',
  ])('reads back what %s writes', (name) => {
    trl ??= execFileSync(PYTHON!, ['-c', FIND_TRL], { encoding: 'utf8' });
    const source = readFileSync(path.join(trl, `../chat_templates/${name}.jinja`), 'utf8');
    const tokenizer = markerTokenizer(source);
    const { ids, tools } = chatPrompt(tokenizer, chatOf({ tools: TOOLS }));
    const call = { id: 'abcdefghi', type: 'function', function: CALL };
    for (const turn of [{ content: 'Here.' }, { content: '', tool_calls: [call] }]) {
      const messages = [QUESTION, { role: 'assistant', reasoning_content: 'Hmm.', thinking: 'Hmm.', ...turn }];
      const { text } = chatTemplate(source, tokenizer.special).render({ messages, tools }, messages, false);
      expect(read(tokenizer, ids, tokenizer.encode(text).slice(ids.length), tools)).toEqual({
        reasoning: text.includes('Hmm.') ? 'Hmm.' : '',
        answer: turn.content,
        calls: turn.tool_calls ? [CALL] : [],
      });
    }
    const messages = [
      QUESTION,
      { role: 'assistant', tool_calls: [call] },
      { role: 'tool', tool_call_id: call.id, content: 'Ulm' },
    ];
    expect(spelled(tokenizer, chatPrompt(tokenizer, chatOf({ tools, messages })).ids)).toMatch(/12345.*Ulm/s);
  });
});

describe('with markers that arrive letter by letter', () => {
  const tokenizer = markerTokenizer(simpleTemplate());
  const reply = (text: string, tools: readonly Tool[] = TOOLS) =>
    read(
      tokenizer,
      [],
      [...text].flatMap((letter) => tokenizer.encode(letter)),
      tools,
    );
  const written = `<tool_call>${JSON.stringify(CALL)}</tool_call>`;

  it('separates reasoning, text and several calls', () => {
    expect(reply(`<think>a < b</think>One. ${written}\n${written} Two.`)).toEqual({
      reasoning: 'a < b',
      answer: 'One. Two.',
      calls: [CALL, CALL],
    });
    expect(reply('<think>cut off')).toEqual({ reasoning: 'cut off', answer: '', calls: [] });
    expect(reply(written, []).answer).toBe(written);
  });

  it.each([
    'Write <think> first. <tool',
    '{"name": "Ada"}',
    '<tool_call>{"name": "other", "arguments": {}}</tool_call>',
    '<tool_call>{"name": "find", "argum',
    '[TOOL_CALLS]find[ARGS]{"n":',
    '<tool_call>find<arg_key>n</arg_key><arg_value>1</arg_value>',
  ])('keeps %s as text', (answer) => expect(reply(answer)).toEqual({ reasoning: '', answer, calls: [] }));
});

it.each([true, false])("tags gpt-oss's reasoning in plain text, with chat %s", async (chat) => {
  const tokenizer = markerTokenizer(simpleTemplate());
  const reply = '<|channel|>analysis<|message|>Add them.<|end|><|start|>assistant<|channel|>final<|message|>4';
  const engine = {
    async *continue() {
      yield* tokenizer.encode(reply);
    },
  };
  const options = { prompt: '2 + 2?', chat, tokens: 99, temperature: 0, seed: 1, threads: 1 };
  expect((await Array.fromAsync(generateText(engine, tokenizer, options))).join('')).toBe('<think>Add them.</think>4');
});

it('passes tools and thinking options to the template, and refuses tools that exceed the context', () => {
  const tokenizer = markerTokenizer(simpleTemplate());
  const start = (request: object): string =>
    spelled(tokenizer, chatPrompt(tokenizer, chatOf(request)).ids).split('<user>')[0]!;
  expect(
    [
      { tools: TOOLS },
      { tools: TOOLS, tool_choice: 'none' },
      { reasoning_effort: 'none' },
      { chat_template_kwargs: { enable_thinking: false, messages: [] } },
    ].map(start),
  ).toEqual(['find', '', 'quick', 'quick']);
  expect(() => chatPrompt(tokenizer, chatOf({ tools: TOOLS }), 10)).toThrow("the model's context is 10");
});
