import { HelioError } from '../../util/errors.ts';
import { beforeReasoning } from '../answers/reasoning.ts';
import { isMasked, MASKED } from '../token-stream.ts';
import type { Tokenizer } from '../tokenizer.ts';
import { ASSISTANT, type Conversation, isTrained, type Message } from './conversation.ts';
import { OmissionError, templateFitter } from './fit-template.ts';
import { type ChatTemplate, chatTemplate, type Rendered, type Span } from './template.ts';

/** Tokenizes a conversation into one or more documents. All tokens but the assistant's are `MASKED`. */
export type EncodeChat = (conversation: Conversation, source: string) => readonly (readonly number[])[];

/**
 * Renders conversations with the tokenizer's chat template, like `apply_chat_template` in `transformers`. The template
 * writes all special tokens; none are added. The loss covers the text inside `{% generation %}` tags or, without such
 * tags, the text from the generation prompt to the end-of-turn token.
 *
 * Some templates render earlier turns differently as the conversation continues, for example by dropping the reasoning.
 * These give one document per assistant turn, as the model sees it at inference.
 *
 * @throws HelioError HELIO-1004 if the template is missing or invalid; HELIO-1003 if it rejects a conversation or omits
 * a part of it
 */
export function chatEncoder(tokenizer: Tokenizer): EncodeChat {
  const render = chatRenderer(tokenizer);
  return (conversation, source) => {
    const { documents, marks } = render(conversation, source);
    const encoded = documents.map((rendered) => encodeRendered(tokenizer, rendered, marks));
    if (encoded.every((ids) => ids.every((id) => id >= MASKED)))
      throw refused(source, 'the rendered text has no assistant tokens');
    return encoded;
  };
}

/** Counts the documents that {@link chatEncoder} makes of a conversation, without tokenizing them. */
export function chatCounter(tokenizer: Tokenizer): (conversation: Conversation, source: string) => number {
  const render = chatRenderer(tokenizer);
  return (conversation, source) =>
    conversation.messages.filter(({ role }) => role === ASSISTANT).length > 1
      ? render(conversation, source).documents.length
      : 1;
}

function chatRenderer(tokenizer: Tokenizer) {
  let template: ChatTemplate | undefined;
  let adapt: ReturnType<typeof templateFitter> | undefined;
  return (given: Conversation, source: string) => {
    template ??= chatTemplate(requireTemplate(tokenizer, source), tokenizer.special);
    adapt ??= templateFitter(template);
    let documents: readonly Rendered[];
    try {
      const conversation = given.isVerbatim === true ? given : adapt(given);
      documents = template.marks ? [markedTurnsOf(template, conversation)] : turnsOf(template, conversation, tokenizer);
    } catch (error) {
      if (error instanceof OmissionError) throw refused(source, error.message, error, OMISSION_REMEDY);
      throw refused(source, error instanceof Error ? error.message : String(error), error);
    }
    return { documents, marks: template.marks };
  };
}

/**
 * Renders prompts for generation, as RL, tasks and chat need them. A last message of the assistant is continued.
 *
 * @returns a function that throws HELIO-1004 without a chat template, and HELIO-1003 if the template rejects the
 * conversation or omits a part of it
 */
export function promptRenderer(
  tokenizer: Tokenizer,
): (conversation: Conversation, source: string, remedy?: string) => string {
  let template: ChatTemplate | undefined;
  let adapt: ReturnType<typeof templateFitter> | undefined;
  return (given, source, remedy) => {
    template ??= chatTemplate(requireTemplate(tokenizer, source), tokenizer.special);
    adapt ??= templateFitter({
      ...template,
      render: (chat, turns) => template!.render(chat, turns, turns.at(-1)!.role !== ASSISTANT),
    });
    // A template may drop the reasoning of turns that are not trained on.
    const messages = given.messages.map((message) => (isTrained(message) ? { ...message, weight: 0 } : message));
    try {
      const conversation = given.isVerbatim === true ? given : adapt({ ...given, messages });
      const last = messages.at(-1)!;
      const { text } = template.render(conversation, conversation.messages, last.role !== ASSISTANT);
      return last.role === ASSISTANT ? withOpenTurn(text, String(last.content)) : text;
    } catch (error) {
      const what = error instanceof Error ? error.message : String(error);
      throw refused(source, what, error, error instanceof OmissionError ? OMISSION_REMEDY : remedy);
    }
  };
}

/** Cuts off the text that closes the last turn. */
function withOpenTurn(text: string, content: string): string {
  const at = text.lastIndexOf(content.trim());
  if (at === -1) throw new Error("it omits the beginning of the assistant's turn");
  return text.slice(0, at) + [content.trimStart(), content.trim()].find((each) => text.startsWith(each, at));
}

/** The token ids of `history`, a user message and the generation prompt. Throws HELIO-1004 without a chat template. */
export function questionOf(tokenizer: Tokenizer, content: string, history: readonly Message[] = []): readonly number[] {
  requireTemplate(tokenizer, CHAT_PROMPT);
  const text = promptRenderer(tokenizer)(
    { messages: [...history, { role: 'user', content }] },
    history.length === 0 ? 'a single user message' : 'this conversation',
    history.length === 0 ? 'Run the command without --chat.' : 'Use the roles and the order that it expects.',
  );
  return tokenizer.encode(text);
}

/** The token that ends the assistant's turn, often not end-of-text. Undefined if a turn ends with ordinary text. */
export function turnEndOf(tokenizer: Tokenizer): number | undefined {
  const messages = [
    { role: 'user', content: '?' },
    { role: ASSISTANT, content: '!' },
  ];
  const answerIds = chatEncoder(tokenizer)({ messages }, CHAT_PROMPT)[0]!.filter((id) => !isMasked(id));
  const [last, previous] = lastMarks(tokenizer, answerIds);
  // Phi appends the end of text after the last turn's own end.
  return last === tokenizer.endOfTextId ? (previous ?? last) : last;
}

/** The last two tokens that are not whitespace, from the end; undefined for each that is not a special token. */
const lastMarks = (tokenizer: Tokenizer, ids: readonly number[]): readonly (number | undefined)[] =>
  ids
    .filter((id) => tokenizer.isSpecial(id) || tokenizer.decode([id]).trim() !== '')
    .slice(-2)
    .map((id) => (tokenizer.isSpecial(id) ? id : undefined))
    .reverse();

const CHAT_PROMPT = 'The --chat prompt';

const refused = (source: string, what: string, cause?: unknown, remedy = LINE_REMEDY): HelioError =>
  new HelioError('HELIO-1003', `The chat template cannot be applied to ${source}: ${what}.`, remedy, { cause });

const LINE_REMEDY = 'Use the roles and the order that the template expects, or remove the record.';

const OMISSION_REMEDY =
  'Use a base model whose template supports this, put a suitable chat_template.jinja next to its tokenizer.json, or remove that part from the data.';

function requireTemplate({ chatTemplate: source }: Tokenizer, where: string): string {
  if (source !== undefined) return source;
  throw new HelioError(
    'HELIO-1004',
    `${where} is a conversation, and the tokenizer has no chat_template.`,
    'Use an instruction-tuned base model, or put a chat_template.jinja next to tokenizer.json (model.base, tokenizer.path).',
  );
}

const isTarget = (message: Message, { isVerbatim }: Conversation): boolean =>
  isVerbatim === true ? message.role === ASSISTANT : isTrained(message);

/** The template's `{% generation %}` spans, except those of answers that are excluded from the loss. */
function markedTurnsOf(template: ChatTemplate, conversation: Conversation): Rendered {
  const { messages } = conversation;
  const render = (markSpan: number): Rendered => template.render(conversation, messages.slice(0, markSpan), false);
  const { text, spans } = render(messages.length);
  // A message may have several spans: those that appear when it is appended to the earlier messages.
  const excluded = messages.flatMap((message, i) =>
    message.role === ASSISTANT && !isTarget(message, conversation)
      ? [[i === 0 ? 0 : render(i).spans.length, render(i + 1).spans.length] as const]
      : [],
  );
  return { text, spans: spans.filter((_, i) => !excluded.some(([from, to]) => from <= i && i < to)) };
}

/** For templates without generation tags: an assistant turn is the text that follows its generation prompt. */
function turnsOf(template: ChatTemplate, conversation: Conversation, tokenizer: Tokenizer): readonly Rendered[] {
  const isOriginal = conversation.isVerbatim === true || conversation.isBeforeV4 === true;
  const { messages } = conversation;
  const render = (markSpan: number, prompt: boolean): string =>
    template.render(conversation, messages.slice(0, markSpan), prompt).text;
  const whole = render(messages.length, false);
  const turns = messages.flatMap((message, i): readonly Rendered[] => {
    if (!isTarget(message, conversation)) return [];
    const closed = render(i + 1, false);
    const [prompted, earlier] = [render(i, true), i === 0 ? '' : render(i, false)];
    const ended = isOriginal || prompted !== earlier ? closed : withoutNextHeader(closed, prompted, tokenizer);
    const text = isOriginal || whole.startsWith(ended) ? ended : withoutFinalEnd(ended, whole, tokenizer);
    // A generation prompt may go on with reasoning markers that this turn lacks. Its header is masked all the same.
    const header = prompted.slice(0, earlier.length) + beforeReasoning(prompted.slice(earlier.length));
    const prompt = [prompted, ...(isOriginal ? [] : [header]), earlier].find((each) => text.startsWith(each));
    if (prompt === undefined)
      throw new Error(`the text rendered up to message ${i + 1} does not begin with the text of the earlier messages`);
    return [{ text, spans: [{ begin: prompt.length, end: text.length }] }];
  });
  return turns.every(({ text }) => whole.startsWith(text))
    ? [{ text: whole, spans: turns.flatMap(({ spans }) => spans) }]
    : turns;
}

/** Early Llama 3 templates always append a generation prompt. The turn ends at the first special token before it. */
function withoutNextHeader(text: string, prompted: string, tokenizer: Tokenizer): string {
  let length = 0;
  while (length < prompted.length && text.at(-1 - length) === prompted.at(-1 - length)) length++;
  const shared = text.slice(text.length - length);
  const end = tokenizer.encode(shared).find((id) => tokenizer.isSpecial(id));
  if (end === undefined) return text;
  const header = shared.split(tokenizer.tokenOf(end)!).at(-1)!;
  return header.includes(ASSISTANT) ? text.slice(0, -header.length) : text;
}

/** Caches {@link turnEndOf}, which compiles the template. */
const TURN_ENDS = new WeakMap<Tokenizer, string>();

/** Removes an end of text that follows the turn's own end, so that Phi's turns stay in one document. */
function withoutFinalEnd(text: string, whole: string, tokenizer: Tokenizer): string {
  if (!text.endsWith(tokenizer.endOfText)) return text;
  const turnEnd = TURN_ENDS.get(tokenizer) ?? tokenizer.tokenOf(turnEndOf(tokenizer) ?? tokenizer.endOfTextId)!;
  TURN_ENDS.set(tokenizer, turnEnd);
  const open = text.slice(0, -tokenizer.endOfText.length);
  return whole.startsWith(open) && open.trimEnd().endsWith(turnEnd) ? open : text;
}

/** Tokenizes a conversation. A token counts in the loss if it overlaps a span (`char_to_token` in `transformers`). */
function encodeRendered(tokenizer: Tokenizer, { text, spans }: Rendered, marked: boolean): readonly number[] {
  const ids = tokenizer.encode(text);
  const lengthOf = (list: readonly number[]): number =>
    list.reduce((sum, id) => sum + tokenizer.tokenOf(id)!.length, 0);
  // Offsets are measured in token characters, because normalization makes them differ from offsets in the text.
  const places = spans.map(({ begin, end }) => ({
    begin: lengthOf(tokenizer.encode(text.slice(0, begin))),
    end: lengthOf(tokenizer.encode(text.slice(0, end))),
  }));
  const inLoss = ids.map(() => false);
  for (const span of places) markSpan(tokenizer, ids, span, inLoss, marked);
  return ids.map((id, i) => (inLoss[i] ? id : MASKED + id));
}

function markSpan(tokenizer: Tokenizer, ids: readonly number[], span: Span, inLoss: boolean[], marked: boolean): void {
  let at = 0;
  let last = -1;
  ids.forEach((id, i) => {
    const end = at + tokenizer.tokenOf(id)!.length;
    if (end > span.begin && at < span.end) {
      inLoss[i] = true;
      last = i;
    }
    at = end;
  });
  if (marked) return;
  // Whitespace after the end-of-turn token belongs to the template, so it is masked.
  let end = last;
  while (end >= 0 && inLoss[end] && !tokenizer.isSpecial(ids[end]!) && tokenizer.decode([ids[end]!]).trim() === '')
    end--;
  if (end >= 0 && inLoss[end] && tokenizer.isSpecial(ids[end]!)) inLoss.fill(false, end + 1, last + 1);
}
