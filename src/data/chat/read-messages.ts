import { HelioError } from '../../util/errors.ts';
import { exactJson } from '../../util/formats/exact-json.ts';
import { parseExactRecord, parseJsonRecord } from '../../util/formats/json-records.ts';
import { type ReadingReport, shownName } from '../reading-report.ts';
import { foldField, isEmpty, isObject, type JsonObject, RecordFields } from '../record-fields.ts';
import { ASSISTANT, type Message, type ToolCall } from './conversation.ts';

/**
 * Reads a message as OpenAI, Anthropic, Gemini, ShareGPT or LLaMA-Factory write it, and returns it in the form that
 * Hugging Face chat templates expect: a known role, a string as content, and tool arguments as objects.
 */

const ROLES = new Map(
  Object.entries({
    system: ['system', 'developer'],
    user: ['user', 'human', 'prompter'],
    assistant: ['assistant', 'gpt', 'chatgpt', 'bot', 'ai', 'model', 'bard', 'bing', 'functioncall', 'toolcall'],
    tool: ['tool', 'function', 'observation', 'ipython', 'functionresponse', 'toolresponse'],
  }).flatMap(([role, spellings]) => spellings.map((spelling) => [spelling, role] as const)),
);

export const REASONING_FIELDS = ['reasoning_content', 'reasoning', 'thinking'];
const CONTENT_FIELDS = ['content', 'value', 'text', 'parts', 'message'];
/** Flags that say whether a message is trained on. torchtune's `masked` says the opposite. */
const TRAIN_FLAGS = ['weight', 'train', 'training', 'trainable', 'loss', 'loss_mask', 'loss_weight', 'masked'];
const UNSUPPORTED_FIELDS = ['image', 'images', 'image_url', 'audio', 'video', 'mask', 'train_detail', 'train_details'];

export interface RecordPlace {
  /** The record's file and line, for error messages. */
  readonly source: string;
  readonly report: ReadingReport | undefined;
  /** Whether nested JSON keeps its numbers and key order, as from version 5 of the text reader. */
  readonly isExact?: boolean;
  /** Whether the record is a row of a Parquet file, and the reader restores its tool calls. */
  readonly isParquet?: boolean;
}

export interface MessagePlace extends RecordPlace {
  /** The message's position, for error messages: for example, "message 2". */
  readonly label: string;
}

export const invalidConversation = (source: string, what: string, remedy = MESSAGES_REMEDY): HelioError =>
  new HelioError('HELIO-1003', `${source} is not a valid conversation: ${what}.`, remedy);

const MESSAGES_REMEDY =
  'Give each line "messages": [{"role": "user", "content": "…"}, {"role": "assistant", "content": "…"}].';

const invalid = ({ source, label }: MessagePlace, what: string, remedy?: string): HelioError =>
  invalidConversation(source, `${label} ${what}`, remedy);

/** Parquet files and OpenAI's format store nested values as JSON strings. */
export const decoded = (value: unknown, source: string, isExact = false): unknown =>
  typeof value === 'string'
    ? (isExact ? parseExactRecord : parseJsonRecord)(value, { name: source, code: 'HELIO-1003' })
    : value;

/** A list, or a string of JSON that holds one. */
export function asList(value: unknown, source: string, isExact = false): readonly unknown[] | undefined {
  const list = decoded(value, source, isExact);
  return Array.isArray(list) ? list : undefined;
}

/** The text, reasoning, tool calls and tool results collected from the content parts of one message. */
interface Content {
  text: string;
  reasoning: string;
  readonly calls: ToolCall[];
  readonly results: Message[];
}

/** Returns several messages if the content has tool results. Throws HELIO-1003 for what training cannot honor. */
export function readMessage(given: unknown, place: MessagePlace): readonly Message[] {
  const { source, report } = place;
  const fields = new RecordFields(isObject(given) ? given : {}, source);
  const spelling = fields.take(['role', 'from', 'speaker'])?.value;
  if (typeof spelling !== 'string') throw invalid(place, 'has no "role"');
  const folded = foldField(spelling.normalize('NFKC')).replace(/[.:]$/, '');
  const role = ROLES.get(folded) ?? spelling;
  if (role !== spelling) report?.add(`The role ${shownName(spelling)} is read as "${role}"`, source, 'message');
  else if (!ROLES.has(role)) report?.add(`The unknown role ${shownName(role)} is not trained on`, source, 'message');
  const unsupported = fields.peek(UNSUPPORTED_FIELDS);
  if (unsupported !== undefined)
    throw invalid(
      place,
      `has ${shownName(unsupported.name)}, which is not supported`,
      'Messages can hold only text and tool calls. To exclude a whole message from the loss, give it "weight": 0.',
    );

  const { text, reasoning, calls, results } = readContent(fields, role, /^(function|tool)call$/.test(folded), place);
  const hasContent = text !== '' || reasoning !== '' || calls.length > 0;
  if (!hasContent && results.length === 0 && !fields.has(CONTENT_FIELDS)) throw invalid(place, 'has no "content"');
  const isWanted = readTrainFlags(fields, role, place);
  if (role === ASSISTANT && isWanted && !hasContent) report?.add('Empty answers are not trained on', source, 'message');
  if (role === 'user' && !hasContent && results.length === 0)
    report?.add('Empty messages of the user are kept', source, 'message');
  const others = fields.unread();
  for (const { name } of others)
    if (name !== 'tool_call_id' && !(name === 'name' && role === 'tool'))
      report?.add(
        `The message field ${shownName(name)} is ignored unless the chat template uses it`,
        source,
        'message',
      );
  const message: Message = {
    role,
    content: text,
    ...Object.fromEntries(others.map(({ name, value, exact }) => [name, exact ?? value])),
    ...(reasoning === '' ? {} : { reasoning_content: reasoning }),
    ...(calls.length === 0 ? {} : { tool_calls: calls }),
    ...(role === ASSISTANT && !(isWanted && hasContent) ? { weight: 0 } : {}),
  };
  return results.length > 0 && !hasContent ? results : [...results, message];
}

/** @param isCall whether the role says that the content is a tool call, as ShareGPT's `function_call` does */
function readContent(fields: RecordFields, role: string, isCall: boolean, place: MessagePlace): Content {
  const content: Content = { text: '', reasoning: '', calls: [], results: [] };
  const field = fields.take([...CONTENT_FIELDS, 'refusal']);
  const value = field?.value ?? '';
  if (isCall) content.calls.push(...readCalls(value, place));
  else if (typeof value === 'string') content.text = value;
  else if (role === 'tool' && !isListOfParts(value)) content.text = exactJson(field?.exact ?? value);
  else if (Array.isArray(value) || isObject(value))
    for (const part of Array.isArray(value) ? value : [value]) addPart(content, part, place);
  else if (role === ASSISTANT) content.text = String(value);
  else throw invalid(place, `has a ${shownName(field!.name)} that is not text`);
  const calls = fields.take(['tool_calls', 'function_call']);
  if (calls !== undefined) content.calls.push(...readCalls(calls.value, place));
  const reasoning = fields.take(REASONING_FIELDS);
  if (reasoning !== undefined && typeof reasoning.value !== 'string')
    throw invalid(place, `has a ${shownName(reasoning.name)} that is not text`);
  content.reasoning += reasoning?.value ?? '';
  return content;
}

const isListOfParts = (value: unknown): boolean =>
  Array.isArray(value) && value.every((part) => isObject(part) && /^(text|image|audio|video)/.test(String(part.type)));

/** Text parts are joined without a separator, as the templates that take parts do it. */
function addPart(content: Content, part: unknown, place: MessagePlace): void {
  if (typeof part === 'string') {
    content.text += part;
    return;
  }
  if (!isObject(part)) throw invalid(place, 'has a "content" that is not text');
  const fields = new RecordFields(part, place.source);
  const named = fields.take(['type'])?.value ?? fields.peek(['function_call', 'function_response', 'text'])?.name;
  const type = typeof named === 'string' ? named : (fields.unread()[0]?.name ?? 'text');
  if (fields.peek(TRAIN_FLAGS) !== undefined)
    throw invalid(place, 'has a weight on a part of its "content"', 'Give the whole message "weight": 0 or 1.');
  const text = fields.peek(['text', 'value', 'content', 'thinking', 'refusal'])?.value ?? '';
  const kind = part.thought === true ? 'thinking' : foldField(type);
  if (/^((input|output)?text|refusal)$/.test(kind) && typeof text === 'string') content.text += text;
  else if (/^(thinking|reasoning)$/.test(kind) && typeof text === 'string') content.reasoning += text;
  else if (/^(tooluse|toolcall|functioncall)$/.test(kind))
    content.calls.push(...readCalls(fields.peek(['function_call'])?.value ?? part, place));
  else if (/^(toolresult|functionresponse)$/.test(kind)) content.results.push(...readResult(part, fields, place));
  else
    throw invalid(
      place,
      `has a "content" part of type ${shownName(type)}, and a language model reads only text`,
      'Remove these records, or the parts that are not text.',
    );
}

function readResult(part: JsonObject, fields: RecordFields, place: MessagePlace): readonly Message[] {
  const gemini = fields.peek(['function_response'])?.value;
  const { name, response, content = response, tool_use_id: id } = isObject(gemini) ? gemini : part;
  return readMessage({ role: 'tool', content, name, tool_call_id: id }, place);
}

function readCalls(value: unknown, place: MessagePlace): readonly ToolCall[] {
  const calls = decoded(value, place.source, place.isExact);
  return (Array.isArray(calls) ? calls : [calls]).map((call): ToolCall => {
    const outer = isObject(call) ? call : {};
    const fields = new RecordFields(isObject(outer.function) ? outer.function : outer, place.source);
    const name = fields.take(['name'])?.value;
    if (typeof name !== 'string')
      throw invalid(place, 'has a tool call without a "name"', 'Write {"function": {"name": …, "arguments": {…}}}.');
    const parsed = decoded(
      fields.take(['arguments', 'args', 'parameters', 'input'])?.value ?? {},
      place.source,
      place.isExact,
    );
    if (!isObject(parsed))
      throw invalid(
        place,
        `calls ${shownName(name)} with "arguments" that are not a JSON object`,
        'Correct the arguments, or remove the record.',
      );
    return { ...(isEmpty(outer.id) ? {} : { id: outer.id }), type: 'function', function: { name, arguments: parsed } };
  });
}

/** @returns false if a flag excludes the message from the loss */
function readTrainFlags(fields: RecordFields, role: string, place: MessagePlace): boolean {
  let isWanted = true;
  for (const flag of TRAIN_FLAGS) {
    const field = fields.take([flag]);
    if (field === undefined) continue;
    const value = typeof field.value === 'object' ? undefined : FLAG_VALUES.get(String(field.value).toLowerCase());
    if (value === undefined)
      throw invalid(
        place,
        `has a ${shownName(field.name)} other than 0 or 1`,
        'Use 0 or 1: messages cannot be weighted.',
      );
    const trains = flag === 'masked' ? !value : value;
    if (trains && role !== ASSISTANT)
      throw invalid(
        place,
        `has a ${shownName(field.name)} that asks to train on the role ${shownName(role)}`,
        "Only the assistant's messages are trained on: remove the field from the others.",
      );
    isWanted &&= trains;
  }
  if (!isWanted && role === ASSISTANT)
    place.report?.add('Answers that a weight or a flag excludes are not trained on', place.source, 'message');
  return isWanted;
}

const FLAG_VALUES = new Map(Object.entries({ 0: false, 1: true, '0.0': false, '1.0': true, false: false, true: true }));
