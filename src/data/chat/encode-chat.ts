import { HelioError } from '../../util/errors.ts';
import { isMasked, MASKED } from '../token-stream.ts';
import type { Tokenizer } from '../tokenizer.ts';
import { ASSISTANT, type Conversation, isTrained, type Message } from './conversation.ts';
import { OmissionError, templateFitter } from './fit-template.ts';
import { type ChatTemplate, chatTemplate, type Rendered, type Span } from './template.ts';

/** A conversation as token ids; all but the assistant's are `MASKED`. */
export type EncodeChat = (conversation: Conversation, source: string) => readonly (readonly number[])[];

/**
 * Renders conversations by the tokenizer's template, as `apply_chat_template` of `transformers` does: the template writes all special tokens, and
 * nothing is put before or after. Targets of the loss are what the template marks by `{% generation %}`; without marks, what follows its
 * generation prompt, up to the token that ends the turn.
 *
 * Some templates render earlier turns differently as the conversation continues: they drop the reasoning, for example. They give one document for
 * each turn of the assistant, as the model will see it then.
 *
 * @throws HelioError HELIO-1004 when the tokenizer has no template, or one that cannot be read; HELIO-1003 when the template rejects
 * a conversation or leaves out a part of it
 */
export function chatEncoder(tokenizer: Tokenizer): EncodeChat {
  let template: ChatTemplate | undefined;
  let adapt: ReturnType<typeof templateFitter> | undefined;
  return (given, source) => {
    template ??= chatTemplate(required(tokenizer, source), tokenizer.special);
    adapt ??= templateFitter(template);
    let documents: readonly Rendered[];
    try {
      const conversation = given.isVerbatim === true ? given : adapt(given);
      documents = template.marks ? [markedTurnsOf(template, conversation)] : turnsOf(template, conversation);
    } catch (error) {
      if (error instanceof OmissionError) throw refused(source, error.message, error, OMISSION_REMEDY);
      throw refused(source, error instanceof Error ? error.message : String(error), error);
    }
    const { marks } = template;
    const encoded = documents.map((rendered) => encodeRendered(tokenizer, rendered, marks));
    if (encoded.every((ids) => ids.every((id) => id >= MASKED)))
      throw refused(source, 'nothing of it is the assistant’s');
    return encoded;
  };
}

/**
 * What a model is asked with that is to answer a user: the template's own beginning of the assistant's turn, as token ids.
 *
 * @throws HelioError HELIO-1004 when the tokenizer has no template
 */
export function questionOf(tokenizer: Tokenizer, content: string): readonly number[] {
  const template = chatTemplate(required(tokenizer, ASKED), tokenizer.special);
  const messages = [{ role: 'user', content }];
  try {
    return tokenizer.encode(template.render({ messages }, messages, true).text);
  } catch (error) {
    throw refused(
      'a question alone',
      error instanceof Error ? error.message : String(error),
      error,
      'Ask without --chat.',
    );
  }
}

/**
 * The token that ends the assistant's turn. That of a base is often another than its end of text.
 *
 * @returns undefined where the template ends a turn with text
 */
export function turnEndOf(tokenizer: Tokenizer): number | undefined {
  const messages = [
    { role: 'user', content: '?' },
    { role: ASSISTANT, content: '!' },
  ];
  const said = chatEncoder(tokenizer)({ messages, isVerbatim: true }, ASKED)[0]!.filter((id) => !isMasked(id));
  const last = said.findLast((id) => tokenizer.isSpecial(id) || tokenizer.decode([id]).trim() !== '');
  return last !== undefined && tokenizer.isSpecial(last) ? last : undefined;
}

const ASKED = 'What --chat asks';

const refused = (source: string, what: string, cause?: unknown, remedy = LINE_REMEDY): HelioError =>
  new HelioError('HELIO-1003', `The chat template cannot be applied to ${source}: ${what}.`, remedy, { cause });

const LINE_REMEDY =
  'Give the conversation in the form that the template asks for (which roles, in which order), or leave the line out.';

const OMISSION_REMEDY =
  'Use a base whose template supports this, put such a chat_template.jinja beside its tokenizer.json, or remove that part from the data.';

function required({ chatTemplate: source }: Tokenizer, where: string): string {
  if (source !== undefined) return source;
  throw new HelioError(
    'HELIO-1004',
    `${where} is a conversation, and the tokenizer has no chat_template.`,
    'Take a base that was made for conversations, or put a chat_template.jinja beside tokenizer.json (model.base, tokenizer.path).',
  );
}

const isTarget = (message: Message, { isVerbatim }: Conversation): boolean =>
  isVerbatim === true ? message.role === ASSISTANT : isTrained(message);

/** What the template marks, without the answers that are excluded from the loss. */
function markedTurnsOf(template: ChatTemplate, conversation: Conversation): Rendered {
  const { messages } = conversation;
  const render = (count: number): Rendered => template.render(conversation, messages.slice(0, count), false);
  const { text, spans } = render(messages.length);
  // A message may have several marks. Its marks are those that it adds to the messages before it.
  const excluded = messages.flatMap((message, i) =>
    message.role === ASSISTANT && !isTarget(message, conversation)
      ? [[i === 0 ? 0 : render(i).spans.length, render(i + 1).spans.length] as const]
      : [],
  );
  return { text, spans: spans.filter((_, i) => !excluded.some(([from, to]) => from <= i && i < to)) };
}

/** Where a template marks nothing: each turn of the assistant is what follows the prompt that it would be asked with. */
function turnsOf(template: ChatTemplate, conversation: Conversation): readonly Rendered[] {
  const { messages } = conversation;
  const render = (count: number, prompt: boolean): string =>
    template.render(conversation, messages.slice(0, count), prompt).text;
  const whole = render(messages.length, false);
  const turns = messages.flatMap((message, i): readonly Rendered[] => {
    if (!isTarget(message, conversation)) return [];
    const text = render(i + 1, false);
    const before = [true, false].map((prompt) => (i === 0 && !prompt ? '' : render(i, prompt)));
    const prompt = before.find((each) => text.startsWith(each));
    if (prompt === undefined)
      throw new Error(`what it makes of message ${i + 1} does not begin with what it makes of those before`);
    return [{ text, spans: [{ begin: prompt.length, end: text.length }] }];
  });
  return turns.every(({ text }) => whole.startsWith(text))
    ? [{ text: whole, spans: turns.flatMap(({ spans }) => spans) }]
    : turns;
}

/** Ids of a rendered conversation. A token counts when a part of it lies in a span, as `char_to_token` of `transformers` finds it. */
function encodeRendered(tokenizer: Tokenizer, { text, spans }: Rendered, marked: boolean): readonly number[] {
  const ids = tokenizer.encode(text);
  const lengthOf = (list: readonly number[]): number =>
    list.reduce((sum, id) => sum + tokenizer.tokenOf(id)!.length, 0);
  // Places are measured in characters of tokens, as these differ from those of the text by normalization.
  const places = spans.map(({ begin, end }) => ({
    begin: lengthOf(tokenizer.encode(text.slice(0, begin))),
    end: lengthOf(tokenizer.encode(text.slice(0, end))),
  }));
  const counts = ids.map(() => false);
  for (const span of places) count(tokenizer, ids, span, counts, marked);
  return ids.map((id, i) => (counts[i] ? id : MASKED + id));
}

function count(tokenizer: Tokenizer, ids: readonly number[], span: Span, counts: boolean[], marked: boolean): void {
  let at = 0;
  let last = -1;
  ids.forEach((id, i) => {
    const end = at + tokenizer.tokenOf(id)!.length;
    if (end > span.begin && at < span.end) {
      counts[i] = true;
      last = i;
    }
    at = end;
  });
  if (marked) return;
  // A line end after the token that ends the turn is the template's.
  let end = last;
  while (end >= 0 && counts[end] && !tokenizer.isSpecial(ids[end]!) && tokenizer.decode([ids[end]!]).trim() === '')
    end--;
  if (end >= 0 && counts[end] && tokenizer.isSpecial(ids[end]!)) counts.fill(false, end + 1, last + 1);
}
