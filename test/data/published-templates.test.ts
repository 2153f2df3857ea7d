import { execFileSync } from 'node:child_process';
import path from 'node:path';
import { expect, it } from 'vitest';
import type { Conversation } from '../../src/data/chat/conversation.ts';
import { chatTemplate } from '../../src/data/chat/template.ts';
import { parseExactRecord } from '../../src/util/formats/json-records.ts';
import { forkedPython, PYTHON } from '../pytorch/python.ts';

/** The expected texts come from the installed `transformers`, and the templates from the installed TRL. */

const say = (role: string, content: unknown, more = {}) => ({ role, content, ...more });
const thinking = (text: string) => ({ reasoning_content: text, thinking: text, reasoning: text });
const call = (id: string, name: string, given: unknown) => ({
  id,
  type: 'function',
  function: { name, arguments: given },
});

const PROPERTIES = {
  id: { type: 'integer', description: 'The <barn> & its "pump"', minimum: 'ONE' },
  mode: { type: 'string', enum: ['on', 'öff'], default: 'on', description: "It's the mode" },
  rates: { type: 'array', items: { type: 'number' }, description: 'Liters' },
  plan: { type: 'object', description: 'By hour', properties: { at: { type: ['string', 'null'] } }, required: ['at'] },
  dry: { type: 'boolean', nullable: true, default: false, description: 'A test' },
};
const TOOLS = [
  {
    name: 'pump',
    description: 'Starts a pump.',
    parameters: { type: 'object', properties: PROPERTIES, required: ['id'] },
  },
  { name: 'time', description: 'The time.', parameters: { type: 'object', properties: {} } },
].map((tool) => ({ type: 'function', function: tool }));

/** JavaScript cannot write these. */
const SPELLINGS = {
  ONE: '1.0',
  ARGUMENTS:
    '{"id": 1234567890123456789, "mode": "it\'s <ö>\\n", "rates": [1.0, 1e21, 1e-7, 0.50, -0.0, 3], "plan": {"9": null, "at": true, "2": [], "items": {}}, "dry": false, "scale": 2.0, "note": null}',
};
const asked = say('user', 'Start it.');
const calling = (...calls: object[]) => say('assistant', '', { tool_calls: calls });
const result = (id: string, name: string) => say('tool', '{"ok": true}', { tool_call_id: id, name });
const used = [asked, calling(call('a12345678', 'pump', 'ARGUMENTS')), result('a12345678', 'pump')];

const CHATS = [
  { messages: [say('user', 'Hello?')] },
  {
    messages: [
      say('system', 'Be brief. 🌞'),
      say('user', ' a\n'),
      say('assistant', '\n b '),
      say('user', '\ufeffc\u001f'),
      say('assistant', 'd'),
    ],
  },
  {
    messages: [
      asked,
      say('assistant', '<think>\n x \n</think>\n\n y'),
      asked,
      say('assistant', ' z', thinking('\n why \n')),
    ],
  },
  { messages: [asked, say('assistant', 'Done.'), asked], chat_template_kwargs: { enable_thinking: false } },
  { messages: [say('user', [{ type: 'text', text: 'Parts?' }]), say('assistant', [{ type: 'text', text: 'Yes.' }])] },
  { messages: used, tools: TOOLS },
  { messages: [say('system', 'Help.'), ...used, say('assistant', 'It runs.')], tools: TOOLS },
  {
    messages: [
      asked,
      {
        ...calling(call('a12345678', 'time', {}), call('b12345678', 'pump', { id: 1 })),
        content: 'Both.',
        ...thinking('Hm.'),
      },
      result('b12345678', 'pump'),
      result('a12345678', 'time'),
      say('assistant', 'Done.'),
    ],
    tools: TOOLS,
    chat_template_kwargs: { enable_thinking: true },
  },
  { messages: [asked, calling(call('a12345678', 'pump', '{"id": 1}'))], tools: TOOLS },
].map((chat) =>
  JSON.stringify(chat).replace(/"(ONE|ARGUMENTS)"/g, (_, name: keyof typeof SPELLINGS) => SPELLINGS[name]),
);

/** Jinja that other published templates use. */
const CONSTRUCTS = {
  scopes: "{% macro m() %}[{{ x }}]{% endmacro %}{% for x in 'ab' %}{{ m() }}{{ y }}{% set y = 1 %}{% endfor %}",
  jumps:
    '{% for i in range(4) %}a{% if i == 1 %}b{% continue %}{% endif %}{% if i == 2 %}c{% break %}{% endif %}d{% endfor %}',
  printing:
    "{{ none }} {{ true ~ 1.0 ~ none ~ nothing }} {{ (1, 'a') }} {{ [none, 2.5] | join('-') }} {{ '=' * 3 }} {{ -1 % 3 }}",
  comparing:
    "{{ 1 == '1' }} {{ [1] == [1] }} {{ none == nothing }} {{ none in [none] }} {{ 0 is sameas false }} {{ 2 is in [2] and 4 is not divisibleby(3) }}",
  filters:
    "{{ ['a', 'A', 'b'] | unique | map('upper') | reject('eq', 'B') | list }} {{ nothing | default | length }} {{ 'aB' | capitalize }} {{ '-a-'.lstrip('-') }} {{ dict([['a', 1]], b=2) }}",
  json: "{{ {'b': [], 'a': [1, {'é': 1.0}]} | tojson(indent=2, sort_keys=true, ensure_ascii=true) }}",
  'line ends': "{% if true %}\r\na\rb\r\n{% endif %}\r\n{{ 'c\r\n' }}\r\n",
};

interface Reference {
  readonly name: string;
  readonly template: string;
  readonly results: readonly ({ readonly text: string; readonly marked: readonly string[] } | null)[];
}

it.skipIf(PYTHON === undefined)('renders every chat template of TRL as transformers does', { timeout: 300_000 }, () => {
  const special = { bos: '<s>', eos: '</s>' };
  const request = { chats: CHATS, templates: CONSTRUCTS, tokens: { bos_token: special.bos, eos_token: special.eos } };
  const references: readonly Reference[] = JSON.parse(
    execFileSync(forkedPython(), [path.join(import.meta.dirname, 'templates_reference.py')], {
      input: JSON.stringify(request),
      encoding: 'utf8',
      maxBuffer: 2 ** 27,
    }),
  );
  expect(references.length).toBeGreaterThan(200);
  const conversations = CHATS.map(
    (chat) => parseExactRecord(chat, { name: 'chat', code: 'HELIO-1003' }) as Conversation,
  );
  for (const { name, template: source, results } of references) {
    expect.soft(results.some(Boolean), `transformers renders ${name}`).toBe(true);
    const template = chatTemplate(source, special);
    for (const [i, conversation] of conversations.entries()) {
      if (results[i] === null) continue;
      const { messages } = conversation;
      const { text, spans } = template.render(conversation, messages, messages.at(-1)!.role !== 'assistant');
      const marked = spans.map(({ begin, end }) => text.slice(begin, end));
      expect.soft({ text, marked }, `${name}, conversation ${i}`).toEqual(results[i]);
    }
  }
});
