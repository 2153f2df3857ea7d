/**
 * Finds the assistant's turns in a rendered conversation.
 *
 * A turn is defined by rendering the conversation up to it, which is quadratic in turns. So each turn is first
 * rendered after a shortened history, and the result is checked against the text of the whole conversation. Only a
 * template that fails this check, by rewriting or numbering turns, renders the full history for each turn.
 */
import { beforeReasoning } from '../answers/reasoning.ts';
import type { Tokenizer } from '../tokenizer.ts';
import { ASSISTANT, type Conversation, isTrained, type Message } from './conversation.ts';
import { type ChatTemplate, type Rendered, type Span, withTimeout } from './template.ts';

export interface TurnContext {
  readonly template: ChatTemplate;
  readonly tokenizer: Tokenizer;
  /** The token that ends the assistant's turn. */
  turnEnd(): string;
}

/** Up to this many turns, full histories cost no more than shortened ones. */
const FEW_TURNS = 2;

/** Explains why the work grows with the square of a conversation's length. */
export const SPLIT_NOTICE =
  'The chat template rewrites earlier turns, so each answer becomes a sequence of its own, with all messages before it';

/** The conversation as one document or, if the template rewrites earlier turns, as one document per trained turn. */
export function documentsOf(context: TurnContext, conversation: Conversation): readonly Rendered[] {
  if (context.template.marks) return [markedTurnsOf(context.template, conversation)];
  const { messages } = conversation;
  const targets = messages.flatMap((message, i) => (isTarget(message, conversation) ? [i] : []));
  const turnAt = (i: number, whole: string): Rendered => {
    const closed = i === messages.length - 1 ? whole : undefined;
    return turnOf(context, conversation, messages.slice(0, i + 1), (text) => whole.startsWith(text), closed);
  };
  const { whole, spans, few } = withTimeout(() => {
    const { text } = context.template.render(conversation, messages, false);
    return targets.length <= FEW_TURNS
      ? { whole: text, few: targets.map((i) => turnAt(i, text)) }
      : { whole: text, spans: orUndefined(() => appendedSpans(context, conversation, text)) };
  });
  if (spans !== undefined) return [{ text: whole, spans }];
  const turns = few ?? targets.map((i) => withTimeout(() => turnAt(i, whole)));
  return turns.every(({ text }) => whole.startsWith(text))
    ? [{ text: whole, spans: turns.flatMap((turn) => turn.spans) }]
    : turns;
}

const isTarget = (message: Message, { isVerbatim }: Conversation): boolean =>
  isVerbatim === true ? message.role === ASSISTANT : isTrained(message);

/** A template may reject a shortened history. The full one then shows whether the error is real. */
function orUndefined<T>(work: () => T): T | undefined {
  try {
    return work();
  } catch {
    return undefined;
  }
}

interface Shortened {
  /** The position of an assistant message in the conversation. */
  readonly index: number;
  /** A history that ends with that message. */
  readonly history: readonly Message[];
  /** The `index` of the earlier history with which this one begins. */
  readonly after: number | undefined;
}

/**
 * A history of bounded length for each assistant message. The previous answer is replaced by the first one of its
 * kind, so that roles still alternate and a tool result still follows a call.
 */
function* shortenedHistories(messages: readonly Message[]): Generator<Shortened> {
  const firstOfKind = new Map<string, Shortened>();
  let earlier: Shortened | undefined;
  let from = 0;
  for (const [index, message] of messages.entries()) {
    if (message.role !== ASSISTANT) continue;
    const history = [...(earlier?.history ?? []), ...messages.slice(from, index + 1)];
    const shortened = { index, history, after: earlier?.index };
    yield shortened;
    const kind = `${index % 2} ${Boolean(message.tool_calls)} ${messages[index + 1]?.role}`;
    earlier = firstOfKind.get(kind) ?? shortened;
    firstOfKind.set(kind, earlier);
    from = index + 1;
  }
}

/** The trained spans of `whole`; undefined unless each turn only appends its part of `whole`. */
function appendedSpans(context: TurnContext, conversation: Conversation, whole: string): readonly Span[] | undefined {
  const texts = new Map<number | undefined, string>([[undefined, '']]);
  const spans: Span[] = [];
  let at = 0;
  for (const { index, history, after } of shortenedHistories(conversation.messages)) {
    const before = texts.get(after)!;
    const isInWhole = (text: string): boolean =>
      text.startsWith(before) && whole.startsWith(text.slice(before.length), at);
    const turn = turnOf(context, conversation, history, isInWhole);
    const { begin, end } = turn.spans[0]!;
    if (begin < before.length || !isInWhole(turn.text)) return undefined;
    const shift = at - before.length;
    if (isTarget(history.at(-1)!, conversation)) spans.push({ begin: begin + shift, end: end + shift });
    texts.set(index, turn.text);
    at = end + shift;
  }
  return spans;
}

/**
 * For templates without generation tags: the last turn of `history` is the text that follows its generation prompt.
 *
 * @param isInWhole whether the whole conversation has the same text up to there
 * @param closed the rendered history, if it is known
 */
function turnOf(
  context: TurnContext,
  conversation: Conversation,
  history: readonly Message[],
  isInWhole: (text: string) => boolean,
  closed = context.template.render(conversation, history, false).text,
): Rendered {
  const isOriginal = conversation.isVerbatim === true || conversation.isBeforeV4 === true;
  const before = history.slice(0, -1);
  const prompted = context.template.render(conversation, before, true).text;
  let rendered: string | undefined;
  const earlier = (): string =>
    (rendered ??= before.length === 0 ? '' : context.template.render(conversation, before, false).text);
  const headless = isOriginal ? closed : withoutNextHeader(closed, prompted, context.tokenizer);
  const ended = headless !== closed && prompted === earlier() ? headless : closed;
  const text = isOriginal || isInWhole(ended) ? ended : withoutFinalEnd(ended, isInWhole, context);
  if (text.startsWith(prompted)) return { text, spans: [{ begin: prompted.length, end: text.length }] };
  // A generation prompt may go on with reasoning markers that this turn lacks. Its header is masked all the same.
  const header = prompted.slice(0, earlier().length) + beforeReasoning(prompted.slice(earlier().length));
  const prompt = [...(isOriginal ? [] : [header]), earlier()].find((each) => text.startsWith(each));
  if (prompt === undefined)
    throw new Error(
      `the text rendered up to message ${history.length} does not begin with the text of the earlier messages`,
    );
  return { text, spans: [{ begin: prompt.length, end: text.length }] };
}

/** Early Llama 3 templates always append a generation prompt. The turn ends at the first special token before it. */
function withoutNextHeader(text: string, prompted: string, tokenizer: Tokenizer): string {
  let length = 0;
  while (length < prompted.length && text.at(-1 - length) === prompted.at(-1 - length)) length++;
  const shared = text.slice(text.length - length);
  const end = shared.includes(ASSISTANT) ? tokenizer.encode(shared).find((id) => tokenizer.isSpecial(id)) : undefined;
  if (end === undefined) return text;
  const header = shared.split(tokenizer.tokenOf(end)!).at(-1)!;
  return header.includes(ASSISTANT) ? text.slice(0, -header.length) : text;
}

/** Removes an end of text that follows the turn's own end, so that Phi's turns stay in one document. */
function withoutFinalEnd(text: string, isInWhole: (text: string) => boolean, context: TurnContext): string {
  const { endOfText } = context.tokenizer;
  if (!text.endsWith(endOfText)) return text;
  const open = text.slice(0, -endOfText.length);
  return isInWhole(open) && open.trimEnd().endsWith(context.turnEnd()) ? open : text;
}

/** The template's `{% generation %}` spans, except those of answers that are excluded from the loss. */
function markedTurnsOf(template: ChatTemplate, conversation: Conversation): Rendered {
  const { messages } = conversation;
  const render = (history: readonly Message[]): Rendered => template.render(conversation, history, false);
  const whole = render(messages);
  const excluded = messages.flatMap((each, i) => (each.role === ASSISTANT && !isTarget(each, conversation) ? [i] : []));
  const known = excluded.length > FEW_TURNS ? orUndefined(() => spanRanges(messages, render, whole)) : undefined;
  // A message may have several spans: those that appear when it is appended to the earlier messages.
  const spansUpTo = (count: number): number => (count === 0 ? 0 : render(messages.slice(0, count)).spans.length);
  const isExcluded = whole.spans.map(() => false);
  for (const i of excluded) {
    const { begin, end } = known?.get(i) ?? { begin: spansUpTo(i), end: spansUpTo(i + 1) };
    isExcluded.fill(true, begin, end);
  }
  return { text: whole.text, spans: whole.spans.filter((_, i) => !isExcluded[i]) };
}

/** Which of the spans of `whole` each assistant message has; undefined unless shortened histories give the same. */
function spanRanges(
  messages: readonly Message[],
  render: (history: readonly Message[]) => Rendered,
  whole: Rendered,
): ReadonlyMap<number, Span> | undefined {
  const textsOf = ({ text, spans }: Rendered): readonly string[] =>
    spans.map(({ begin, end }) => text.slice(begin, end));
  const expected = textsOf(whole);
  const counts = new Map<number | undefined, number>([[undefined, 0]]);
  const ranges = new Map<number, Span>();
  let at = 0;
  for (const { index, history, after } of shortenedHistories(messages)) {
    const texts = textsOf(render(history));
    const begin = history.length === 1 ? 0 : render(history.slice(0, -1)).spans.length;
    const added = texts.slice(counts.get(after));
    if (added.some((text, i) => text !== expected[at + i])) return undefined;
    counts.set(index, texts.length);
    at += added.length;
    ranges.set(index, { begin: at - (texts.length - begin), end: at });
  }
  return ranges;
}
