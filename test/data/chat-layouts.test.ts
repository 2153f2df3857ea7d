import { describe, expect, it } from 'vitest';
import { chatEncoder } from '../../src/data/chat/encode-chat.ts';
import { chatStopIds, withStopTokens } from '../../src/data/chat/stop-tokens.ts';
import { ReadingReport } from '../../src/data/reading-report.ts';
import { refuseZeroVerdicts } from '../../src/data/text/record-checks.ts';
import { documentOf } from '../../src/data/text/records.ts';
import { documentOfV1 } from '../../src/data/text/records-v1.ts';
import { idOf, isMasked } from '../../src/data/token-stream.ts';
import { loadTokenizer, type Tokenizer } from '../../src/data/tokenizer.ts';
import { ggufTokenizer } from '../../src/ml/gguf/gguf-tokenizer.ts';
import { loadFolderTokenizer } from '../../src/ml/models/tokenizer-files.ts';
import { FIXTURES } from '../ml/models/reference.ts';

/**
 * Field names are those that OpenAI's fine-tuning guide, Anthropic's and Gemini's message APIs, TRL's "Dataset formats"
 * and LLaMA-Factory's data README document. test/real/chat.test.ts compares ids and masks with `transformers`.
 */

const qwen = loadFolderTokenizer(`${FIXTURES}/tokenizers/qwen`);
const withTemplate = (chatTemplate: string): Tokenizer => ({ ...qwen.tokenizer, chatTemplate });

const BODY = `{% if m.reasoning_content %}({{ m.reasoning_content }}){% endif %}{{ m.content }}\
{% for c in m.tool_calls or [] %}{{ c.function.name }}{{ c.function.arguments | tojson }}{% endfor %};`;
const templateOf = (body: string): string =>
  `{% if tools %}{{ tools | tojson }}{% endif %}{% if enable_thinking is false %}quick {% endif %}\
{% for m in messages %}{{ m.role }}|${body}{% endfor %}{% if add_generation_prompt %}assistant|{% endif %}`;
const FULL = templateOf(BODY);
const MARKED = templateOf(
  `{% if m.role == 'assistant' %}{% generation %}${BODY}{% endgeneration %}{% else %}${BODY}{% endif %}`,
);
const PLAIN = templateOf('{{ m.content }};').replace('{{ tools | tojson }}', '');

/** The text that is trained on, with the targets of the loss in «». A special token separates each role from its text. */
function trained(record: object, template = FULL, read = documentOf): string {
  const tokenizer = withTemplate(
    template.replace(/(role }}|assistant)\|/g, '$1<|im_start|>').replaceAll(';', '<|im_end|>'),
  );
  const { conversation } = read(JSON.stringify(record), 'a:1', undefined, { hasChatTemplate: true })!;
  const [ids] = chatEncoder(tokenizer)(conversation!, 'a:1');
  const signs: Record<string, string> = { '<|im_start|>': '|', '<|im_end|>': ';' };
  const pieces = ids!.map((id) => {
    const text = signs[tokenizer.tokenOf(idOf(id))!] ?? tokenizer.decode([idOf(id)]);
    return isMasked(id) ? text : `«${text}»`;
  });
  return pieces.join('').replaceAll('»«', '');
}

const user = (content: unknown, more = {}) => ({ role: 'user', content, ...more });
const assistant = (content: unknown, more = {}) => ({ role: 'assistant', content, ...more });
const chat = (...messages: readonly object[]) => ({ messages });
const said = (from: string, value: string, more = {}) => ({ from, value, ...more });
const text = (part: string) => ({ type: 'text', text: part });

const SIMPLE = 'user|Hi;assistant|«Ho;»';
const SYSTEM = `system|Be brief;${SIMPLE}`;
const LAST_ONLY = 'user|A;assistant|B;user|Hi;assistant|«Ho;»';
const REASONED = 'user|Hi;assistant|«(Hm)Ho;»';
const TOOL = { name: 'age', parameters: { properties: { of: { default: null } } } };
const CALL = { name: 'age', arguments: { of: 'oak' } };
const CALLED = `[{"type": "function", "function": {"name": "age", "parameters": {"properties": {"of": {"default": null}}}}}]\
user|Hi;assistant|«age{"of": "oak"};»tool|9;assistant|«Ho;»`;
const asString = { ...CALL, arguments: JSON.stringify(CALL.arguments) };
const calling = (call: object) => ({
  messages: [
    user('Hi', { tool_calls: null }),
    assistant(null, { tool_calls: [{ id: 'c1', type: 'function', function: call }] }),
    { role: 'tool', tool_call_id: 'c1', content: '9' },
    assistant('Ho'),
  ],
  tools: [{ type: 'function', function: TOOL }],
});

describe.each([
  ['without generation marks', FULL],
  ['with generation marks', MARKED],
])('a template %s trains on', (_, template) => {
  it.each<[string, object, string]>([
    ['ShareGPT', { conversations: [said('system', 'Be brief'), said('human', 'Hi'), said('gpt', 'Ho')] }, SYSTEM],
    ['roles as people type them', chat({ Role: ' User', text: 'Hi' }, { role: 'Assistant:', Content: 'Ho' }), SIMPLE],
    ['a bare list of messages', [user('Hi'), assistant('Ho')], SIMPLE],
    ['messages in a string of JSON', { messages: JSON.stringify([user('Hi'), assistant('Ho')]) }, SIMPLE],
    ['text parts', chat(user([text('H'), { ...text('i'), image: null }]), assistant([text('Ho')])), SIMPLE],
    ['a number as the answer', chat(user('Hi'), assistant(42)), 'user|Hi;assistant|«42;»'],
    ['Alpaca', { instruction: 'Hi', input: '', output: 'Ho', system: 'Be brief' }, SYSTEM],
    ['an Alpaca input', { instruction: 'A', input: 'B', output: 'C' }, 'user|A\n\nB;assistant|«C;»'],
    ['an Alpaca history', { instruction: 'Hi', output: 'Ho', history: [['A', 'B']] }, `user|A;assistant|«B;»${SIMPLE}`],
    ['a system prompt beside the messages', { ...chat(user('Hi'), assistant('Ho')), system: 'Be brief' }, SYSTEM],
    ['an answer beside the messages', { ...chat(user('Hi')), response: 'Ho' }, SIMPLE],
    [
      'only the completion',
      { prompt: [user('A'), assistant('B'), user('Hi')], completion: [assistant('Ho')] },
      LAST_ONLY,
    ],
    ['no empty answer', chat(user('A'), assistant(''), user('Hi'), assistant('Ho')), LAST_ONLY.replace('B', '')],
    ...[{ weight: 0 }, { train: false }, { loss: 'False' }, { masked: true }].map((flag): [string, object, string] => [
      `no answer with ${JSON.stringify(flag)}`,
      chat(user('A', { weight: 0 }), assistant('B', flag), user('Hi'), assistant('Ho', { weight: 1 })),
      LAST_ONLY,
    ]),
    ['reasoning in a field', chat(user('Hi'), assistant('Ho', { thinking: 'Hm' })), REASONED],
    ['reasoning in a part', chat(user('Hi'), assistant([{ type: 'thinking', thinking: 'Hm' }, text('Ho')])), REASONED],
    ['reasoning beside the answer', { question: 'Hi', reasoning: 'Hm', answer: 'Ho' }, REASONED],
    [
      'template arguments',
      { ...chat(user('Hi'), assistant('Ho')), chat_template_kwargs: { enable_thinking: false } },
      `quick ${SIMPLE}`,
    ],
    ['tool arguments as an object', calling(CALL), CALLED],
    ['tool arguments as a string', calling(asString), CALLED],
    [
      'tools with the null properties that Arrow adds',
      { ...calling(CALL), tools: [{ type: 'function', function: { ...TOOL, description: null } }] },
      CALLED,
    ],
    [
      'arguments of other tools, which Arrow adds as null',
      calling({ ...CALL, arguments: { of: 'oak', city: null } }),
      CALLED,
    ],
    [
      "OpenAI's older function calls",
      {
        ...chat(user('Hi'), { role: 'assistant', function_call: asString }, said('function', '9'), assistant('Ho')),
        functions: [TOOL],
      },
      CALLED,
    ],
    [
      "ShareGPT's function calls",
      {
        conversations: [
          said('human', 'Hi'),
          said('function_call', JSON.stringify(CALL)),
          said('observation', '9'),
          said('gpt', 'Ho'),
        ],
        tools: JSON.stringify([TOOL]),
      },
      CALLED,
    ],
    [
      "Anthropic's tool use",
      {
        ...chat(
          user('Hi'),
          assistant([{ type: 'tool_use', id: 'c1', name: 'age', input: CALL.arguments }]),
          user([{ type: 'tool_result', tool_use_id: 'c1', content: [text('9')] }]),
          assistant('Ho'),
        ),
        tools: [{ name: 'age', input_schema: TOOL.parameters }],
      },
      CALLED,
    ],
    [
      "Gemini's contents",
      {
        contents: [
          { role: 'user', parts: [{ text: 'Hi' }] },
          { role: 'model', parts: [{ functionCall: { name: 'age', args: CALL.arguments } }] },
          { role: 'user', parts: [{ functionResponse: { name: 'age', response: 9 } }] },
          { role: 'model', parts: [{ text: 'Ho' }] },
        ],
        tools: [{ functionDeclarations: [TOOL] }],
      },
      CALLED,
    ],
  ])('%s', (_, record, expected) => {
    expect(trained(record, template)).toBe(expected);
  });
});

it('a template that prints tool arguments directly receives them as a JSON string', () => {
  const template = FULL.replace('c.function.arguments | tojson', 'c.function.arguments.strip()');
  expect(trained(calling(CALL), template)).toBe(CALLED);
});

it('version 1 of the reader keeps its tokens', () => {
  const record = chat(user('A'), assistant('B', { weight: 0 }), user('Hi'), { role: 'Assistant', content: 'Ho' });
  expect(trained(record, PLAIN, documentOfV1)).toBe('user|A;assistant|«B;»user|Hi;Assistant|Ho;');
  expect(trained(calling(CALL), PLAIN, documentOfV1)).toBe('user|Hi;assistant|«;»tool|9;assistant|«Ho;»');
});

describe('a conversation is refused with its line', () => {
  const hello = chat(user('Hi'), assistant('Ho'));
  it.each<[string, object, RegExp, string?]>([
    ['tool calls that the template drops', calling(CALL), /leaves out the "tool_calls" of message 2/, PLAIN],
    ['tools that the template drops', { ...hello, tools: [TOOL] }, /leaves out the "tools"/, PLAIN],
    [
      'reasoning that the template drops',
      { ...hello, reasoning: 'Hm' },
      /leaves out the reasoning of message 2/,
      PLAIN,
    ],
    [
      'a system prompt that the template drops',
      { ...hello, system: 'Be brief' },
      /leaves out the "content" of message 1 \(role "system"\)/,
      FULL.replace('in messages', "in messages if m.role != 'system'"),
    ],
    [
      'reasoning that the template cuts out of the answer',
      chat(user('Hi'), assistant('<think>Hm</think>Ho')),
      /leaves out the reasoning of message 2/,
      FULL.replace('m.content', "m.content.split('</think>')[-1]"),
    ],
    ['an unknown template argument', { ...hello, chat_template_kwargs: { mood: 1 } }, /argument "mood"/],
    ['a reserved template argument', { ...hello, chat_template_kwargs: { messages: 1 } }, /argument "messages"/],
    ['broken arguments', calling({ ...CALL, arguments: '{"of": ' }), /message 2 calls "age" with "arguments"/],
    ['an image part', chat(user([{ type: 'image_url', image_url: {} }]), assistant('Ho')), /type "image_url"/],
    ['a Gemini image', chat({ role: 'user', parts: [{ inlineData: { data: 'x' } }] }, assistant('Ho')), /"inlineData"/],
    ['images beside the messages', { ...hello, images: ['1.png'] }, /has "images"/],
    ['a fractional weight', chat(user('Hi'), assistant('Ho', { weight: 0.5 })), /"weight" other than 0 or 1/],
    ['training on the user', chat(user('Hi', { train: true }), assistant('Ho')), /train on the role "user"/],
    ['a message without content', chat({ role: 'user', body: 'Hi' }, assistant('Ho')), /message 1 has no "content"/],
    ['two system prompts', { ...chat(said('system', 'A'), assistant('Ho')), system: 'B' }, /"system" differs/],
    ['half a preference pair', { ...hello, chosen: hello.messages }, /without "rejected"/],
  ])('for %s', (_, record, message, template) => {
    expect(() => trained(record, template)).toThrow(message);
    expect(() => trained(record, template)).toThrow('a:1');
  });
});

it('the named side of a preference pair is read with its prompt', () => {
  const line = JSON.stringify({ prompt: 'Hi', chosen: [assistant('Ho')], rejected: [assistant('No')] });
  expect(documentOf(line, 'a:1', 'chosen')!.conversation).toEqual(chat(user('Hi'), assistant('Ho')));
});

it('dropped and guessed values are reported once, with counts', () => {
  const report = new ReadingReport();
  const records = [
    {
      id: 1,
      conversations: [said('human', 'A'), said('gpt', 'B', { weight: 0 }), said('narrator', 'C'), assistant('D')],
    },
    { id: 2, conversations: [said('human', 'Anyone?')] },
  ];
  const documents = records.map((record, i) => documentOf(JSON.stringify(record), `a:${i + 1}`, undefined, { report }));
  expect(documents.map((document) => document?.text)).toEqual(['A\nB\nC\nD', undefined]);
  expect(report.notices()).toEqual([
    'The role "human" is read as "user": 2 messages, first in a:1.',
    'The role "gpt" is read as "assistant": 1 message, first in a:1.',
    'Answers that a weight or a flag excludes are not trained on: 1 message, first in a:1.',
    'The unknown role "narrator" is not trained on: 1 message, first in a:1.',
    'Left out because no assistant message is trained on: 1 record, first in a:2.',
    'Fields that are not trained on: "id" (1 record).',
  ]);
});

describe('the export of a base that ends texts and turns with different tokens', () => {
  const [endOfText, endOfTurn] = ['<|endoftext|>', '<|im_end|>'].map((token) => qwen.tokenizer.idOf(token));
  const beside = {
    ...qwen.beside,
    'tokenizer_config.json': '{"eos_token": "<|endoftext|>"}',
    'generation_config.json': JSON.stringify({ eos_token_id: endOfText, top_k: 5, _from_model_config: true }),
  };
  const tokenizer = loadTokenizer(qwen.tokenizerJson, 'test', { beside });

  it('names both in generation_config.json, and keeps the other settings', () => {
    const written = withStopTokens(beside, tokenizer);
    expect(JSON.parse(written['generation_config.json']!)).toEqual({ eos_token_id: [endOfText, endOfTurn], top_k: 5 });
    expect(withStopTokens(written, tokenizer)).toBe(written);
  });

  it('names both in GGUF', () => {
    const entries = new Map(ggufTokenizer({ ...qwen, tokenizer }, tokenizer.vocabularySize));
    expect(['eos', 'eot'].map((role) => entries.get(`tokenizer.ggml.${role}_token_id`)?.value)).toEqual([
      endOfText,
      endOfTurn,
    ]);
  });

  it('names only the end of text if the template is broken', () => {
    expect(chatStopIds({ ...tokenizer, chatTemplate: '{% for %}' })).toEqual([endOfText]);
  });
});

it('refuses an answer labelled false, or 0 unless the labels are class numbers', () => {
  const report = new ReadingReport();
  const read = (label: unknown) =>
    documentOf(JSON.stringify({ prompt: 'Q', completion: 'A', label }), 'a:1', undefined, { report });
  expect(() => read(false)).toThrow(/marks an answer to avoid/);
  expect([read(0)?.text, read(1)?.text]).toEqual(['A', 'A']);
  expect(report.notices()).toContain('Trained on as a good answer, although its label is 0: 1 record, first in a:1.');
  expect(() => refuseZeroVerdicts(report)).toThrow(/a:1 has a label of 0/);
  read(2);
  expect(() => refuseZeroVerdicts(report)).not.toThrow();
});
