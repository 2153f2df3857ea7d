import { describe, expect, it } from 'vitest';
import type { Message } from '../../src/data/chat/conversation.ts';
import { chatEncoder } from '../../src/data/chat/encode-chat.ts';
import { idOf, isMasked } from '../../src/data/token-stream.ts';
import type { Tokenizer } from '../../src/data/tokenizer.ts';
import { loadFolderTokenizer } from '../../src/ml/models/tokenizer-files.ts';

const qwen = loadFolderTokenizer(`${import.meta.dirname}/../fixtures/tokenizers/qwen`).tokenizer;
const templateOf = (body: string): string => `{% for m in messages %}<|im_start|>{{ m.role + '\\n' }}${body}{{ '\\n' }}\
{% endfor %}{% if add_generation_prompt %}<|im_start|>{{ 'assistant\\n' }}{% endif %}`;
const TURN = '{{ m.content }}<|im_end|>';
const MARKED = `{% if m.role == 'assistant' %}{% generation %}${TURN}{% endgeneration %}{% else %}${TURN}{% endif %}`;

/** Every third answer is excluded from the loss. */
const chat = (exchanges: number, asker = 'user'): Message[] =>
  Array.from({ length: exchanges }, (_, i) => [
    { role: i === 0 ? 'user' : asker, content: `Question ${i}?` },
    { role: 'assistant', content: `Answer ${i}.`, ...(i % 3 === 1 && { weight: 0 }) },
  ]).flat();

const spelled = (ids: readonly number[]): string =>
  ids.map((id) => (qwen.isSpecial(id) ? qwen.tokenOf(id) : qwen.decode([id]))).join('');
const trained = (ids: readonly number[]): string => spelled(ids.filter((id) => !isMasked(id)));
const answers = (messages: readonly Message[], before = ''): readonly string[] =>
  messages
    .filter(({ role, weight }) => role === 'assistant' && weight !== 0)
    .map(({ content }) => `${before}${content}<|im_end|>`);

describe('long conversations', () => {
  it.each([
    ['a chat', TURN, 'user'],
    ["an agent's trace", TURN, 'tool'],
    ['generation tags', MARKED, 'user'],
  ])('%s: the work is linear in turns', (_, body, asker) => {
    const work = (exchanges: number) => {
      const done = { rendered: 0, tokenized: 0 };
      // A template reads each message's variables once per rendering.
      const messages = chat(exchanges, asker).map((each) => ({
        ...each,
        probe: {
          get read() {
            return done.rendered++;
          },
        },
      }));
      const counted =
        <T>(encode: (text: string) => T) =>
        (text: string): T => {
          done.tokenized += text.length;
          return encode(text);
        };
      const counting = { encode: counted(qwen.encode), encodeAnchored: counted(qwen.encodeAnchored!) };
      const tokenizer: Tokenizer = { ...qwen, ...counting, chatTemplate: templateOf(body) };
      expect(chatEncoder(tokenizer)({ messages }, 'a').map(trained)).toEqual([answers(messages).join('')]);
      return done;
    };
    const [short, long] = [work(20), work(200)];
    expect(long.rendered / short.rendered).toBeLessThan(12);
    expect(long.tokenized / short.tokenized).toBeLessThan(12);
  });

  it('a template that numbers its turns is masked like any other', () => {
    const messages = chat(12);
    const chatTemplate = templateOf(`{% if m.role == 'user' %}{{ loop.index }}{% endif %}${TURN}`);
    expect(chatEncoder({ ...qwen, chatTemplate })({ messages }, 'a').map(trained)).toEqual([
      answers(messages).join(''),
    ]);
  });

  it('a template that rewrites earlier turns gives each answer its own tokens', () => {
    const messages = chat(30);
    const chatTemplate = templateOf(`{% if loop.last and m.role == 'assistant' %}Now: {% endif %}${TURN}`);
    const documents = chatEncoder({ ...qwen, chatTemplate })({ messages }, 'a');
    expect(documents.map(trained)).toEqual(answers(messages, 'Now: '));
    for (const ids of documents.map((each) => each.map(idOf))) expect(ids).toEqual(qwen.encode(spelled(ids)));
  });
});
