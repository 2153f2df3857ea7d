import { PARQUET_FIELD } from '../parquet-json.ts';
import { type ReadingReport, shownName } from '../reading-report.ts';
import { isObject, type RecordFields } from '../record-fields.ts';
import { ASSISTANT, type Conversation, MAX_MESSAGES, type Message } from './conversation.ts';
import {
  asList,
  decoded,
  invalidConversation,
  REASONING_FIELDS,
  type RecordPlace,
  readMessage,
} from './read-messages.ts';
import { withOwnArguments, withoutSchemaNulls } from './tool-arguments.ts';

/** Assembles a conversation from its messages and the fields beside them: system prompt, history, tools and so on. */

const SYSTEM = ['system', 'system_prompt', 'system_instruction'];
const TOOLS = ['tools', 'functions'];
/** Template arguments that data sets also store as top-level fields. */
const ARGUMENTS = ['documents', 'enable_thinking', 'reasoning_effort'];

/** The fields of a record that change a prompt. */
export const PROMPT_CHAT_FIELDS = [...SYSTEM, ...TOOLS, ...ARGUMENTS, 'history', 'chat_template_kwargs'];

/** The fields of a record that {@link readConversation} reads. */
export const CHAT_FIELDS = [...PROMPT_CHAT_FIELDS, ...REASONING_FIELDS];

/**
 * @param prompt messages that are only context, even the assistant's (TRL's prompt-completion format)
 * @param turns the messages that follow
 * @param isExact false for runs that began before version 5 of the text reader
 * @throws HelioError HELIO-1003
 */
export function readConversation(
  prompt: readonly unknown[],
  turns: readonly unknown[],
  fields: RecordFields,
  source: string,
  report: ReadingReport | undefined,
  isExact = true,
): Conversation {
  const place = { source, report, isExact, isParquet: isExact && fields.has([PARQUET_FIELD]) };
  const history = historyOf(fields, place);
  if (history.length + prompt.length + turns.length > MAX_MESSAGES)
    throw invalidConversation(source, `it has more than ${MAX_MESSAGES} messages`, 'Split the conversation.');
  let number = 0;
  const read = (list: readonly unknown[]): readonly Message[] =>
    list.flatMap((message) => readMessage(message, { ...place, label: `message ${++number}` }));
  const messages = [
    ...read(history),
    ...read(prompt).map((message) => (message.role === ASSISTANT ? { ...message, weight: 0 } : message)),
    ...read(turns),
  ];
  addSystemPrompt(messages, fields, source);
  // In a prompt, the reasoning would reveal the answer.
  if (turns.length > 0) addReasoning(messages, fields, source);
  const [tools, variables] = [toolsOf(fields, place), argumentsOf(fields, place)];
  return {
    messages: messages.map((message) => withOwnArguments(message, tools, place)),
    ...(tools.length === 0 ? {} : { tools }),
    ...(variables.length === 0 ? {} : { chat_template_kwargs: Object.fromEntries(variables) }),
  };
}

/** LLaMA-Factory's earlier turns: pairs of question and answer, which it trains on too. */
function historyOf(fields: RecordFields, { source, isExact }: RecordPlace): readonly unknown[] {
  const field = fields.take(['history']);
  const list = field === undefined ? [] : asList(field.value, source, isExact);
  if (list === undefined) throw invalidConversation(source, 'its "history" is not a list');
  return list.flatMap((turn) =>
    Array.isArray(turn) ? turn.map((content, i) => ({ role: i % 2 === 0 ? 'user' : ASSISTANT, content })) : [turn],
  );
}

function addSystemPrompt(messages: Message[], fields: RecordFields, source: string): void {
  const field = fields.take(SYSTEM);
  if (field === undefined) return;
  const given = isObject(field.value) ? field.value : { content: field.value };
  const [system] = readMessage({ ...given, role: 'system' }, { source, report: undefined, label: 'the system prompt' });
  if (messages[0]?.role !== 'system') messages.unshift(system!);
  else if (messages[0].content !== system!.content)
    throw invalidConversation(
      source,
      `${shownName(field.name)} differs from its system message`,
      'Remove one of them.',
    );
}

/** Attaches a record's top-level reasoning field to the last assistant message, unless that already contains it. */
function addReasoning(messages: Message[], fields: RecordFields, source: string): void {
  const last = messages.findLastIndex(({ role }) => role === ASSISTANT);
  const field = fields.peek(REASONING_FIELDS);
  // A flag such as "reasoning": "on" is not reasoning text. It is reported as an unused field.
  if (typeof field?.value !== 'string' || /^(on|off)$/.test(field.value) || last === -1) return;
  fields.take([field.name]);
  const { content, reasoning_content: own } = messages[last]!;
  if (own === field.value || String(content).includes(field.value.trim())) return;
  if (own !== undefined)
    throw invalidConversation(
      source,
      `${shownName(field.name)} differs from that of its answer`,
      'Remove one of them.',
    );
  messages[last] = { ...messages[last]!, reasoning_content: field.value };
}

/** Tools as JSON schemas in the wrapper that `transformers` documents: `{"type": "function", "function": {…}}`. */
function toolsOf(fields: RecordFields, place: RecordPlace): readonly unknown[] {
  const { source, isExact } = place;
  const field = fields.take(TOOLS);
  const list = field === undefined ? [] : asList(field.value, source, isExact);
  const tools = list?.map((tool) => decoded(tool, source, isExact));
  if (tools === undefined || !tools.every(isObject))
    throw invalidConversation(source, 'its "tools" are not a list of objects', 'Give each tool as a JSON schema.');
  return tools
    .flatMap((tool) => asList(tool.functionDeclarations ?? tool.function_declarations, source, isExact) ?? [tool])
    .map((tool) => withoutSchemaNulls(tool, place))
    .map((tool) => {
      if (!isObject(tool) || tool.name === undefined) return tool;
      const { type: _, input_schema: parameters, ...rest } = tool;
      return { type: 'function', function: parameters === undefined ? rest : { ...rest, parameters } };
    });
}

function argumentsOf(fields: RecordFields, { source, isExact }: RecordPlace): readonly (readonly [string, unknown])[] {
  const given = decoded(fields.take(['chat_template_kwargs'])?.value ?? {}, source, isExact);
  if (!isObject(given)) throw invalidConversation(source, 'its "chat_template_kwargs" is not an object');
  const own = ARGUMENTS.map((name) => [name, fields.take([name])?.value] as const);
  return [...own, ...Object.entries(given)].filter(
    ([, value]) => value != null && !(Array.isArray(value) && value.length === 0),
  );
}
