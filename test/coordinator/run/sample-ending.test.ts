import { expect, it } from 'vitest';
import { sampleWithEnding } from '../../../src/coordinator/run/lifecycle/sample-ending.ts';
import { trainBpe } from '../../../src/data/bpe-training.ts';
import { loadTokenizer } from '../../../src/data/tokenizer.ts';

const chat_template =
  '{% for m in messages %}{{ m.role }}: {{ m.content }}<|endoftext|>{% endfor %}{% if add_generation_prompt %}assistant: {% endif %}';
const tokenizer = loadTokenizer(JSON.stringify(trainBpe(['to be'], 257)), 'tokenizer.json', {
  beside: { 'tokenizer_config.json': JSON.stringify({ chat_template }) },
});
const ANSWER = 'It is on.';
const conversation = {
  messages: [
    { role: 'user', content: 'Pump?' },
    { role: 'assistant', content: ANSWER },
  ],
};
const CHATS = [{ source: 'a', text: ANSWER, conversation }];
const COMPLETIONS = [{ source: 'a', prompt: 'Pump? ', text: ANSWER }];

/** Writes `answer`, and then ends or writes on. */
const model = (ends: boolean, answer = ANSWER) => ({
  async *continue(ids: readonly number[]): AsyncGenerator<number> {
    if (!tokenizer.decode(ids).endsWith(ANSWER)) yield* tokenizer.encode(answer);
    for (;;) yield ends ? tokenizer.endOfTextId : tokenizer.encode('x')[0]!;
  },
});
const options = (tokens: number, chat: boolean) => ({
  prompt: 'Pump?',
  chat,
  tokens,
  temperature: 0,
  seed: 1,
  threads: 1,
});

it.each([
  ['chats', CHATS, true],
  ['completions', COMPLETIONS, false],
])('tells an endless answer from one that sample.tokens cuts, for %s', async (_, records, chat) => {
  const endingOf = async (ends: boolean, tokens: number) =>
    (await sampleWithEnding(model(ends), tokenizer, options(tokens, chat), records)).ending;
  expect([await endingOf(true, 20), await endingOf(true, 2)]).toEqual(['ended', 'cut']);
  expect([await endingOf(false, 20), await endingOf(false, 2)]).toEqual(['endless', 'endless']);
});

it('an answer far longer than those in the data is endless', async () => {
  const rambling = model(true, 'so '.repeat(100));
  expect((await sampleWithEnding(rambling, tokenizer, options(100, true), CHATS)).ending).toBe('endless');
});

it('plain text need not end', async () => {
  expect(await sampleWithEnding(model(false), tokenizer, options(2, false), [])).toEqual({ text: 'Pump?It' });
});
