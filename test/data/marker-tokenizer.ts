import type { Tokenizer } from '../../src/data/tokenizer.ts';

/** A tokenizer for any chat template: each character is a token, and each marker in brackets a special one. */
export function markerTokenizer(chatTemplate: string): Tokenizer {
  const tokens = ['</s>'];
  const idOf = (token: string): number => (tokens.includes(token) ? tokens.indexOf(token) : tokens.push(token) - 1);
  const isSpecial = (id: number): boolean => tokens[id]!.length > 1 && !tokens[id]!.includes('think');
  return {
    ...{ chatTemplate, idOf, isSpecial, vocabularySize: 1_000, special: { bos: '<s>', eos: '</s>' } },
    ...{ endOfText: '</s>', endOfTextId: 0, stopIds: [0], before: [], after: [0] },
    encode: (text) => (text.match(/<[^<>\s]+>|\[\/?[A-Z_]+\]|./gs) ?? []).map(idOf),
    decode: (ids) => ids.map((id) => (isSpecial(id) ? '' : tokens[id])).join(''),
    tokenOf: (id) => tokens[id],
    isByte: () => false,
  };
}

/** @param opening what the generation prompt has after the header */
export const simpleTemplate = (opening = ''): string =>
  `{% if tools %}{{ tools[0].function.name }}{% endif %}{% if enable_thinking is false %}quick{% endif %}\
{% for m in messages %}<{{ m.role }}>{{ m.content }}<end>{% endfor %}\
{% if add_generation_prompt %}<assistant>${opening}{% endif %}`;
