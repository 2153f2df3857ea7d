import { describe, expect, it } from 'vitest';
import { decodeResponse } from '../../src/data/answers/reasoning.ts';
import { chatEncoder, promptRenderer } from '../../src/data/chat/encode-chat.ts';
import { chatStopIds } from '../../src/data/chat/stop-tokens.ts';
import { documentOfRecord } from '../../src/data/text/records.ts';
import { idOf, isMasked } from '../../src/data/token-stream.ts';
import { markerTokenizer } from '../data/marker-tokenizer.ts';
import { hasPackage, reference } from './records-reference.ts';

/** The published chat templates that TRL ships, rendered by `transformers`. The tokenizer is a stand-in. */

const said = (role: string, content: string, more = {}) => ({ role, content, ...more });
const CALL = { id: 'abcdefghi', type: 'function', function: { name: 'f', arguments: { exact: true } } };
const PARAMETERS = { type: 'object', properties: { exact: { type: 'boolean', description: 'e' } }, required: [] };
const CHATS = [
  { messages: [said('user', 'Q1'), said('assistant', 'A1'), said('user', 'Q2'), said('assistant', 'A2')] },
  { messages: [said('system', 'Q0'), said('user', 'Q1'), said('assistant', 'A2')] },
  {
    messages: [
      said('user', 'Q1'),
      said('assistant', 'A2', { reasoning_content: 'R1', thinking: 'R1', reasoning: 'R1' }),
    ],
  },
  {
    messages: [
      said('user', 'Q1'),
      said('assistant', '', { tool_calls: [CALL] }),
      said('tool', 'Q2', { tool_call_id: CALL.id, name: 'f' }),
      said('assistant', 'A2'),
    ],
    tools: [{ type: 'function', function: { name: 'f', description: 'd', parameters: PARAMETERS } }],
  },
];
/** What each chat's text has if the template supports it. */
const EVIDENCE = [/A1/, /Q0/, /R1/, /exact\W*true/i];
const FAMILIES = ['gemma3', 'gemma4', 'qwen3', 'gptoss', 'mistral', 'phi', 'lfm2', 'olmo3', 'llama3', 'deepseek_r1'];

type Texts = readonly (string | null)[];
type Templates = Record<string, { readonly source: string; readonly texts: Texts; readonly prompts: Texts }>;

describe.skipIf(!hasPackage('trl'))('as in TRL', { timeout: 900_000 }, () => {
  let templates: Templates | undefined;

  it.each(FAMILIES)('the templates of %s render, mask and stop', (family) => {
    templates ??= reference<Templates>('templates', CHATS);
    let checked = 0;
    for (const [name, { source, texts, prompts }] of Object.entries(templates).filter(([name]) =>
      name.startsWith(family),
    )) {
      const tokenizer = markerTokenizer(source);
      const [encode, render, stops] = [chatEncoder(tokenizer), promptRenderer(tokenizer), chatStopIds(tokenizer)];
      const spell = (ids: readonly number[]): string => ids.map((id) => tokenizer.tokenOf(idOf(id))).join('');
      for (const [i, chat] of CHATS.entries()) {
        if (!EVIDENCE[i]!.test(texts[i] ?? '')) continue;
        const [where, conversation] = [`${name}:${i}`, documentOfRecord(chat, name, undefined)!.conversation!];
        const documents = encode(conversation, where);
        const last = documents.at(-1)!;
        expect.soft(spell(last), where).toBe(texts[i]);
        expect
          .soft(render({ ...conversation, messages: conversation.messages.slice(0, -1) }, where), where)
          .toBe(prompts[i]);
        const trained = spell(documents.flat().filter((id) => !isMasked(id)));
        expect.soft(trained.match(/[QAR]\d/g), where).toEqual([['A1', 'A2'], ['A2'], ['R1', 'A2'], ['A2']][i]);
        expect.soft(trained, where).not.toMatch(/(?:model|assistant)\n|Assistant/);
        const end = last.findLastIndex((id) => !isMasked(id)) + 1;
        const begin = last.slice(0, end).findLastIndex(isMasked) + 1;
        const stop = last.findIndex((id, at) => at >= begin && stops.includes(id));
        expect.soft(spell(last.slice(begin, stop)), where).toMatch(/A2$/);
        expect
          .soft(decodeResponse(tokenizer, last.slice(0, begin).map(idOf), last.slice(begin, stop))?.trim(), where)
          .toBe('A2');
        checked++;
      }
    }
    expect(checked).toBeGreaterThan(1);
  });

  it('an implicit prompt is split off', () => {
    const history = CHATS[0]!.messages.slice(0, -1);
    const pairs = [
      { chosen: 'The grass is green.', rejected: 'The grass is red.' },
      { chosen: [...history, said('assistant', 'Yes')], rejected: [...history, said('assistant', 'No')] },
    ];
    const [text, chat] = pairs.map((pair) => documentOfRecord(pair, 'a', undefined)!);
    const [chosen, rejected] = [chat!, chat!.rejected!].map(({ conversation }) =>
      conversation!.messages.filter(({ role, weight }) => role === 'assistant' && weight !== 0),
    );
    expect(reference('pairs', pairs)).toEqual([
      { prompt: text!.prompt, chosen: text!.text, rejected: text!.rejected!.text },
      { prompt: history, chosen, rejected },
    ]);
  });
});
