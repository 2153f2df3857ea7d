import { expect, it } from 'vitest';
import { endOfTextOf } from '../../src/data/tokenizer.ts';

const vocabularyOf = (...tokens: readonly string[]) => ({
  tokens,
  ids: new Map(tokens.map((token, id) => [token, id])),
});
const all = vocabularyOf('a', '</s>', '<|endoftext|>', '<end>', '<named>');

it.each([
  ['the configured token, if there is one', all, { eos: '<named>' }, [3], '<named>'],
  ['the token that the template appends, if none is configured', all, {}, [1, 3], '<end>'],
  ['a common end-of-text token, if the template appends none', all, {}, [], '<|endoftext|>'],
  ['the first common token that the vocabulary has', vocabularyOf('[SEP]', 'a', '</s>'), {}, [], '</s>'],
  ['no token, if none can be determined', vocabularyOf('a', 'b'), {}, [], undefined],
  ['the configured token, even if the vocabulary lacks it', vocabularyOf('a'), { eos: '<named>' }, [], '<named>'],
])('a text ends with %s', (_, vocabulary, special, after, end) => {
  expect(endOfTextOf(vocabulary, special, after)).toBe(end);
});
