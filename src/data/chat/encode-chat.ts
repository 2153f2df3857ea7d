import { orUndefined } from '../../util/attempt.ts';
import { HelioError } from '../../util/errors.ts';
import { isMasked, MASKED } from '../token-stream.ts';
import type { Tokenizer } from '../tokenizer.ts';
import { ASSISTANT, type Conversation, isTrained, type Message } from './conversation.ts';
import { OmissionError, templatePicker } from './fit-template.ts';
import { maskedTokens } from './loss-mask.ts';
import { type Rendered, withTimeout } from './template.ts';
import { documentsOf } from './turns.ts';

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
  return (conversation, source) => encodeRendered(tokenizer, render(conversation, source), source);
}

type Encoded = ReturnType<EncodeChat>;

function encodeRendered(
  tokenizer: Tokenizer,
  { documents, marks }: { readonly documents: readonly Rendered[]; readonly marks: boolean },
  source: string,
): Encoded {
  const encoded = maskedTokens(tokenizer, documents, marks);
  if (encoded.every((ids) => ids.every((id) => id >= MASKED)))
    throw refused(source, 'the rendered text has no assistant tokens');
  return encoded;
}

/** Messages that are rendered under one timeout. Starting a timeout costs as much as encoding a short conversation. */
const BATCH_MESSAGES = 128;

interface ChatRecord {
  readonly source: string;
  readonly conversation?: Conversation | undefined;
  readonly rejected?: unknown;
}

/** Each record with the result of {@link chatEncoder}, unless it is plain text or a preference pair. Reads ahead. */
export function* withEncodedChats<T extends ChatRecord>(
  tokenizer: Tokenizer,
  records: Iterable<T>,
): Generator<readonly [T, Encoded | undefined]> {
  const render = chatRenderer(tokenizer);
  const renderOne = ({ conversation, source }: T) => render(conversation!, source);
  let [batch, messages]: [T[], number] = [[], 0];
  function* flush(): Generator<readonly [T, Encoded]> {
    // After an error or a timeout, rendering one at a time finds the record that is at fault.
    const rendered = batch.length > 1 ? orUndefined(() => withTimeout(() => batch.map(renderOne))) : undefined;
    for (const [i, record] of batch.entries())
      yield [record, encodeRendered(tokenizer, rendered?.[i] ?? renderOne(record), record.source)];
    [batch, messages] = [[], 0];
  }
  for (const record of records) {
    const size = record.rejected === undefined ? record.conversation?.messages.length : undefined;
    if (batch.length > 0 && (size === undefined || messages + size > BATCH_MESSAGES)) yield* flush();
    messages += size ?? 0;
    if (size === undefined) yield [record, undefined];
    else batch.push(record);
  }
  yield* flush();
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
  const pick = templatePicker(tokenizer);
  let end: string | undefined;
  const turnEnd = (): string => (end ??= tokenizer.tokenOf(turnEndOf(tokenizer) ?? tokenizer.endOfTextId)!);
  return (given: Conversation, source: string) => {
    requireTemplate(tokenizer, source);
    const { template, adapt } = pick(given);
    let documents: readonly Rendered[];
    try {
      const conversation = given.isVerbatim === true ? given : adapt(given);
      documents = documentsOf({ template, tokenizer, turnEnd }, conversation);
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
  const pick = templatePicker(tokenizer, (template) => ({
    ...template,
    render: (chat, turns) => template.render(chat, turns, turns.at(-1)!.role !== ASSISTANT),
  }));
  return (given, source, remedy) => {
    requireTemplate(tokenizer, source);
    const { template, adapt } = pick(given);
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

const LINE_REMEDY =
  'Use the roles and the order that the template expects, or remove the record. If the record is valid, set tokenizer.chatTemplate to another template.';

const OMISSION_REMEDY =
  'Set tokenizer.chatTemplate in the run file to a template that supports this, or remove that part from the data.';

function requireTemplate({ chatTemplate: source }: Tokenizer, where: string): void {
  if (source !== undefined) return;
  throw new HelioError(
    'HELIO-1004',
    `${where} is a conversation, and the tokenizer has no chat_template.`,
    'Use an instruction-tuned model, or train with tokenizer.chatTemplate in the run file: a .jinja file, or a model whose template is used.',
  );
}
