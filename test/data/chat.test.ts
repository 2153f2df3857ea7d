import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import type { Conversation, Message } from '../../src/data/chat/conversation.ts';
import { chatEncoder, questionOf, turnEndOf } from '../../src/data/chat/encode-chat.ts';
import { documentOf } from '../../src/data/text/records.ts';
import { tokenize } from '../../src/data/text/tokenized-text.ts';
import { idOf, isMasked } from '../../src/data/token-stream.ts';
import { loadTokenizer } from '../../src/data/tokenizer.ts';
import { loadFolderTokenizer } from '../../src/ml/models/tokenizer-files.ts';
import { FIXTURES } from '../ml/models/reference.ts';

/** Output of `apply_chat_template` in transformers, with its assistant token mask. See make_tokenizer_reference.py. */
interface Chat {
  readonly messages: readonly Message[];
  readonly documents: readonly { readonly ids: readonly number[]; readonly mask: readonly number[] }[];
}
const { tokenizers } = JSON.parse(readFileSync(`${FIXTURES}/tokenizers/reference.json`, 'utf8')) as {
  tokenizers: Readonly<Record<string, { readonly chats?: readonly Chat[] }>>;
};
const chats = Object.entries(tokenizers).flatMap(([name, { chats: list }]) =>
  list === undefined ? [] : [[name, list] as const],
);
const load = (name: string) => loadFolderTokenizer(`${FIXTURES}/tokenizers/${name}`);
const templated = (chatTemplate: string) =>
  loadTokenizer(load('qwen').tokenizerJson, 'test', {
    beside: { 'tokenizer_config.json': JSON.stringify({ eos_token: '<|im_end|>', chat_template: chatTemplate }) },
  });
const HELLO: Conversation = {
  messages: [
    { role: 'user', content: 'Hello?' },
    { role: 'assistant', content: 'Hello.' },
  ],
};

describe.each(chats)('conversations in the template of %s', (name, list) => {
  it('have the same token ids and assistant mask as in transformers', () => {
    const encode = chatEncoder(load(name).tokenizer);
    for (const { messages, documents } of list) {
      const ours = encode({ messages }, 'test').map((tokens) => ({
        ids: tokens.map(idOf),
        mask: tokens.map((token) => (isMasked(token) ? 0 : 1)),
      }));
      expect(ours).toEqual(documents);
    }
  });
});

it('a question is encoded with the prefix that precedes answers in training', () => {
  const asked = chats.flatMap(([name, list]) => {
    const { tokenizer } = load(name);
    return list.flatMap(({ messages, documents }) => {
      const [first, second] = messages;
      if (first?.role !== 'user' || second?.role !== 'assistant' || typeof first.content !== 'string') return [];
      const { ids, mask } = documents[0]!;
      expect([name, questionOf(tokenizer, first.content)]).toEqual([name, ids.slice(0, mask.indexOf(1))]);
      return [name];
    });
  });
  expect(new Set(asked).size).toBeGreaterThan(1);
});

describe('an answer ends', () => {
  it.each(chats)('with the end-of-turn token that %s is trained on', (name, list) => {
    const { tokenizer } = load(name);
    const ends = list.flatMap(({ documents }) =>
      documents.map(({ ids, mask }) => ids[mask.lastIndexOf(1)]!).filter((id) => tokenizer.isSpecial(id)),
    );
    expect(ends).toContain(turnEndOf(tokenizer));
  });

  it('with the end-of-turn token even if the end-of-text token differs, as in a non-chat base model', () => {
    const { tokenizerJson, beside } = load('qwen');
    const template = load('qwen').tokenizer.chatTemplate;
    const config = JSON.stringify({ eos_token: '<|endoftext|>', chat_template: template });
    const base = loadTokenizer(tokenizerJson, 'test', { beside: { ...beside, 'tokenizer_config.json': config } });
    expect(base.tokenOf(base.endOfTextId)).toBe('<|endoftext|>');
    expect(base.tokenOf(turnEndOf(base)!)).toBe('<|im_end|>');
  });

  it('with any EOS token in the generation config', () => {
    const stops = (eos: unknown) =>
      loadTokenizer(load('qwen').tokenizerJson, 'test', {
        beside: {
          'tokenizer_config.json': '{"eos_token": "<|im_end|>"}',
          'generation_config.json': JSON.stringify({ eos_token_id: eos }),
        },
      });
    const { endOfTextId } = stops(null);
    expect([null, 3, [3, 5]].map((eos) => stops(eos).stopIds)).toEqual([
      [endOfTextId],
      [endOfTextId, 3],
      [endOfTextId, 3, 5],
    ]);
  });
});

describe('conversations in JSON Lines', () => {
  const { tokenizer } = load('qwen');

  it('are separate documents in which only assistant turns count toward the loss', () => {
    const lines = [
      JSON.stringify(HELLO),
      JSON.stringify({ text: 'plain' }),
      JSON.stringify({ ...HELLO, tools: null }),
    ].map((line, i) => documentOf(line, `chat.jsonl:${i + 1}`, undefined)!);
    const { tokens, documents } = tokenize(tokenizer, lines);
    const stream = [...tokens.read(0, tokens.length)];
    expect(documents).toHaveLength(3);
    const first = stream.slice(0, documents[1]);
    const said = first.filter((token) => !isMasked(token));
    expect(said.map((id) => tokenizer.tokenOf(id)).join('')).toBe('Hello.<|im_end|>');
    expect(stream.slice(documents[2])).toEqual(first);
  });

  it('can be read from a configured field', () => {
    const line = JSON.stringify({ talk: HELLO.messages });
    expect(documentOf(line, 'x:1', 'talk')!.conversation).toEqual(HELLO);
    expect(() => documentOf(line, 'x:1', undefined)).toThrow(/x:1 has no "text".*nor "messages"; it has "talk"/);
  });

  it.each([
    ['no role', [{ content: 'a' }], /x:1 is not a valid conversation.*message 1 has no "role"/],
    ['a number as content', [{ role: 'user', content: 3 }], /message 1 has a "content" that is not text/],
    ['no assistant', [{ role: 'user', content: 'a' }], /it has no assistant message/],
    ['too many', Array(1_001).fill({ role: 'assistant', content: 'a' }), /more than 1000 messages/],
  ])('are refused with their line: %s', (_, messages, message) => {
    expect(() => documentOf(JSON.stringify({ messages }), 'x:1', undefined)).toThrow(message);
  });
});

describe('a chat template', () => {
  it('is required for conversations', () => {
    expect(() => chatEncoder(load('gpt2').tokenizer)(HELLO, 'x:7')).toThrow(/x:7 is a conversation.*no chat_template/);
  });

  it('reports its own exceptions with the line number', () => {
    const { tokenizer } = load('llama2');
    const messages = [...HELLO.messages].reverse();
    expect(() => chatEncoder(tokenizer)({ messages }, 'x:7')).toThrow(/applied to x:7: .*must alternate/);
  });

  it('that rejects a lone user message gives a clear error', () => {
    const strict = templated("{{ raise_exception('a system prompt is needed') }}");
    expect(() => questionOf(strict, 'Hello?')).toThrow(
      /to a single user message: a system prompt is needed\. Run the command without/,
    );
  });

  it('that cannot be parsed is rejected', () => {
    expect(() => chatEncoder(templated('{% for %}'))(HELLO, 'x')).toThrow(/chat_template cannot be read/);
    expect(() => chatEncoder(templated('x'.repeat(2 ** 18 + 1)))(HELLO, 'x')).toThrow(/more than 262144 characters/);
  });

  it('receives the tools and a fixed date', () => {
    const encode = chatEncoder(
      templated(
        "{{ strftime_now('%d %B %Y') }}{{ tools[0].name }}{% for m in messages %}{% generation %}{{ m.content }}{% endgeneration %}{% endfor %}",
      ),
    );
    const { tokenizer } = load('qwen');
    const [ids] = encode({ ...HELLO, tools: [{ name: 'clock' }] }, 'x');
    expect(tokenizer.decode(ids!.map(idOf))).toBe('26 July 2024clockHello?Hello.');
  });

  it('that produces unbounded output is stopped', () => {
    const endless = `{% for a in range(2000) %}${'abcdefghij'.repeat(1000)}{% endfor %}`;
    expect(() => chatEncoder(templated(endless))(HELLO, 'x:7')).toThrow(
      /applied to x:7.*too long \(20000000 characters\)/,
    );
  });
});
