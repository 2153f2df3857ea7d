import { wrapped } from '../jinja/library.ts';
import { dumps } from '../jinja/python-values.ts';
import { shownName } from '../reading-report.ts';
import { isObject } from '../record-fields.ts';
import type { Tokenizer } from '../tokenizer.ts';
import { type Conversation, isCurrent, isTrained, type Message, type ToolCall } from './conversation.ts';
import { type ChatTemplate, chatTemplate } from './template.ts';

/**
 * Chat templates silently skip what they do not support: tool calls, a system prompt, reasoning. To detect that, each
 * piece of a conversation is replaced with a marker, and the rendered text is searched for the markers. The result
 * depends only on the conversation's structure, so it is cached.
 */

/** Templates expect tool calls in different forms. The first is the one that `transformers` documents. */
const FORMS = [
  { argumentsAsString: false, noContent: '' },
  { argumentsAsString: false, noContent: null },
  { argumentsAsString: true, noContent: '' },
  { argumentsAsString: true, noContent: null },
] as const;
type Form = (typeof FORMS)[number];

const MAX_CACHED_SHAPES = 10_000;
const MARKERS = /(?=(7305\d{6}5037))/g;

/** The template would leave out a part of the conversation. */
export class OmissionError extends Error {}

/**
 * @returns a function that gives a conversation in the form that the template renders completely. It throws an
 * {@link OmissionError} if there is none, or the template's own error.
 */
export function templateFitter(template: ChatTemplate): (conversation: Conversation) => Conversation {
  const forms = new Map<string, Form>();
  return (conversation) => {
    const shape = shapeOf(conversation);
    let form = forms.get(shape);
    if (form === undefined) {
      form = findForm(template, conversation);
      if (forms.size < MAX_CACHED_SHAPES) forms.set(shape, form);
    }
    return inForm(conversation, form);
  };
}

export interface FittedTemplate {
  readonly template: ChatTemplate;
  /** See {@link templateFitter}. */
  adapt(conversation: Conversation): Conversation;
}

/**
 * Picks a conversation's template as `transformers` does: the one named `tool_use` if it has tools.
 *
 * @param tokenizer has a chat template
 * @param asProbed changes how a template is rendered to find what it leaves out
 * @returns a function that throws HELIO-1004 if the template is invalid
 */
export function templatePicker(
  { chatTemplate: usual, toolTemplate, special }: Tokenizer,
  asProbed = (template: ChatTemplate): ChatTemplate => template,
): (conversation: Conversation) => FittedTemplate {
  const compiled = new Map<string, FittedTemplate>();
  return (conversation) => {
    const source = (conversation.tools !== undefined && isCurrent(conversation) ? toolTemplate : undefined) ?? usual!;
    if (!compiled.has(source)) {
      const template = chatTemplate(source, special);
      compiled.set(source, { template, adapt: templateFitter(asProbed(template)) });
    }
    return compiled.get(source)!;
  };
}

const callsOf = ({ tool_calls: calls }: Message): readonly ToolCall[] => (Array.isArray(calls) ? calls : []);

/** Whether an answer has an inline `<think>` block. DeepSeek-R1's template strips these, even from the last answer. */
const hasInlineReasoning = (message: Message): boolean =>
  isTrained(message) && typeof message.content === 'string' && message.content.includes('</think>');

const shapeOf = ({ messages, tools, chat_template_kwargs: variables = {} }: Conversation): string =>
  JSON.stringify([
    messages.map((each) => [
      each.role,
      !each.content,
      hasInlineReasoning(each),
      !each.reasoning_content,
      callsOf(each).length,
      isTrained(each),
    ]),
    Array.isArray(tools) ? tools.length : 0,
    Object.entries(variables).map(([name, value]) => [name, typeof value === 'boolean' ? value : null]),
  ]);

function findForm(template: ChatTemplate, conversation: Conversation): Form {
  for (const name of Object.keys(conversation.chat_template_kwargs ?? {}))
    if (!template.takes(name)) throw new OmissionError(`it does not take the argument ${shownName(name)}`);
  const hasCalls = conversation.messages.some((message) => callsOf(message).length > 0);
  let firstError: unknown;
  for (const form of hasCalls ? FORMS : FORMS.slice(0, 1)) {
    try {
      requireAllRendered(template, conversation, form);
      return form;
    } catch (error) {
      // A template fails on a form that it does not take. What it leaves out of another form says more.
      const isClearer = error instanceof OmissionError && !(firstError instanceof OmissionError);
      if (firstError === undefined || isClearer) firstError = error;
    }
  }
  throw firstError;
}

function requireAllRendered(template: ChatTemplate, conversation: Conversation, form: Form): void {
  const pieces: { readonly marker: string; readonly what: string }[] = [];
  const mark = (what: string): string => {
    // The placeholder has only digits, so that no Jinja filter in the template changes it.
    const marker = `7305${String(pieces.length).padStart(6, '0')}5037`;
    pieces.push({ marker, what });
    return marker;
  };
  const marked = inForm(withMarkers(conversation, mark), form);
  const { messages } = marked;
  const render = (count: number): string => template.render(marked, messages.slice(0, count), false).text;
  let missing = pieces;
  // Some templates show a turn in full only while it is the last. Those turns become documents of their own.
  const ends = template.marks ? [] : messages.flatMap((message, i) => (isTrained(message) ? [i + 1] : []));
  for (const count of [messages.length, ...ends]) {
    const found = new Set(Array.from(render(count).matchAll(MARKERS), (match) => match[1]));
    missing = missing.filter(({ marker }) => !found.has(marker));
    if (missing.length === 0) return;
  }
  throw new OmissionError(`it leaves out ${missing[0]!.what}`);
}

function withMarkers(conversation: Conversation, mark: (what: string) => string): Conversation {
  const messages = conversation.messages.map((message, i): Message => {
    const { role, content, reasoning_content: reasoning } = message;
    const calls = callsOf(message).map((call) => ({
      ...call,
      function: {
        name: mark(`the "tool_calls" of message ${i + 1}`),
        arguments: { value: mark(`the "arguments" of the tool call in message ${i + 1}`) },
      },
    }));
    const inline = hasInlineReasoning(message) ? `<think>${mark(`the reasoning of message ${i + 1}`)}</think>` : '';
    return {
      ...message,
      ...(calls.length === 0 ? {} : { tool_calls: calls }),
      ...(content && typeof content === 'string'
        ? { content: inline + mark(`the "content" of message ${i + 1} (role ${shownName(role)})`) }
        : {}),
      // Templates drop the reasoning of earlier turns on purpose. It has to appear only where it is trained on.
      ...(reasoning && isTrained(message) ? { reasoning_content: mark(`the reasoning of message ${i + 1}`) } : {}),
    };
  });
  if (!Array.isArray(conversation.tools)) return { ...conversation, messages };
  const tools = conversation.tools.map((tool) => {
    const name = mark('the "tools"');
    return isObject(tool?.function) ? { ...tool, function: { ...tool.function, name } } : { ...tool, name };
  });
  return { ...conversation, messages, tools };
}

function inForm(conversation: Conversation, { argumentsAsString, noContent }: Form): Conversation {
  const messages = conversation.messages.map((message): Message => {
    const { content, reasoning_content: reasoning } = message;
    // Qwen reads `reasoning_content`, gpt-oss `thinking`, others `reasoning`.
    const named = reasoning ? { ...message, thinking: reasoning, reasoning } : message;
    const calls = callsOf(message).map((call) =>
      argumentsAsString && isObject(call.function?.arguments)
        ? { ...call, function: { ...call.function, arguments: spacedJson(call.function.arguments, conversation) } }
        : call,
    );
    return calls.length === 0 ? named : { ...named, content: content || noContent, tool_calls: calls };
  });
  return { ...conversation, messages };
}

/** JSON with a space after each comma and colon, as Python's `json.dumps` and the `tojson` filter write it. */
const spacedJson = (value: unknown, conversation: Conversation): string =>
  isCurrent(conversation)
    ? dumps(wrapped(value), { ensureAscii: false, indent: undefined, separators: [', ', ': '], sortKeys: false })
    : JSON.stringify(value, null, 1).replace(/,\n */g, ', ').replace(/\n */g, '');
