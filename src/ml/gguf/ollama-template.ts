/**
 * Translates a Jinja chat template for Ollama, which reads only Go templates. The Jinja template is rendered with
 * placeholders, the text between them becomes the Go template, and the result is checked on other conversations.
 */
import { ASSISTANT, type Message } from '../../data/chat/conversation.ts';
import { promptRenderer } from '../../data/chat/encode-chat.ts';
import { chatTemplate, withTimeout } from '../../data/chat/template.ts';
import type { Tokenizer } from '../../data/tokenizer.ts';
import { orUndefined } from '../../util/attempt.ts';

export interface OllamaTemplate {
  /** Undefined if not even a single question can be translated. */
  readonly source: string | undefined;
  /** The conversations for which Ollama's prompt differs from the Jinja rendering, such as "several turns". */
  readonly differences: readonly string[];
}

/** The text around the messages. Each may contain {@link SYSTEM}. */
interface Layout {
  /** Before the first question if it is the only one, and otherwise. */
  readonly only: string;
  readonly first: string;
  /** Before an answer. */
  readonly answer: string;
  /** Before a later question, and before the last one. */
  readonly next: string;
  readonly last: string;
  /** After the last question: the generation prompt. */
  readonly end: string;
  /** The roles whose content is trimmed. */
  readonly trimmed: readonly string[];
}

/** Questions and answers in turn, ending with a question. */
interface Chat {
  readonly system: string | undefined;
  readonly turns: readonly string[];
}

type Render = (chat: Chat) => string | undefined;

/** Placeholders have only digits, so that no Jinja filter changes them. */
const [SYSTEM, TURN] = ['7305000015037', '7305000025037'];
const roleAt = (i: number): string => (i % 2 === 0 ? 'user' : ASSISTANT);

/** @param added the text of the tokens that Ollama itself puts before a prompt */
export function ollamaTemplate(tokenizer: Tokenizer, added: string): OllamaTemplate {
  const untranslated = { source: undefined, differences: ['any conversation'] };
  return orUndefined(() => withTimeout(() => translate(tokenizer, added))) ?? untranslated;
}

function translate(tokenizer: Tokenizer, added: string): OllamaTemplate | undefined {
  const renderPrompt = promptRenderer(tokenizer);
  const renderer =
    (variables: Readonly<Record<string, unknown>>): Render =>
    ({ system, turns }) => {
      const messages: Message[] = turns.map((content, i) => ({ role: roleAt(i), content }));
      if (system !== undefined) messages.unshift({ role: 'system', content: system });
      return orUndefined(() => renderPrompt({ messages, chat_template_kwargs: variables }, 'a sample'));
    };
  const { takes } = chatTemplate(tokenizer.chatTemplate!, tokenizer.special);
  const usual = translateMode(renderer({}), added);
  if (usual === undefined) return undefined;
  const brief = takes('enable_thinking') ? translateMode(renderer({ enable_thinking: false }), added) : undefined;
  const body = choice('and .IsThinkSet (not .Think)', brief?.lines ?? usual.lines, usual.lines);
  const reasons = tokenizer.chatTemplate!.includes('</think>');
  const trims = body.some((line) => line.includes('{{- template "trim"'));
  return {
    source: [...(trims ? TRIM : []), ...(reasons ? [THINKING] : []), ...body].join('\n'),
    differences: [...usual.differences, ...(/\btools\b/.test(tokenizer.chatTemplate!) ? ['tools'] : [])],
  };
}

/** Ollama separates reasoning from the answer if the template has tags around `.Thinking`. This prints nothing. */
const THINKING = '{{- range .Messages }}{{ if false }}<think>{{ .Thinking }}</think>{{ end }}{{ end }}';

/** Go templates have neither `trim` nor arithmetic. `len (slice . 1)` is the position of the last byte. */
const TRIM = [
  '{{- define "trim" }}{{ if . }}{{ $last := len (slice . 1) }}',
  '  {{- if eq (slice . 0 1) " " "\\n" "\\t" "\\r" }}{{ template "trim" (slice . 1) }}',
  '  {{- else if eq (slice . $last) " " "\\n" "\\t" "\\r" }}{{ template "trim" (slice . 0 $last) }}',
  '  {{- else }}{{ . }}{{ end }}',
  '{{- end }}{{ end }}',
];

function translateMode(render: Render, added: string) {
  const withoutAdded: Render = (chat) => {
    const text = render(chat);
    return text?.startsWith(added) ? text.slice(added.length) : text;
  };
  const plain = layoutOf(withoutAdded, undefined);
  if (plain === undefined) return undefined;
  // If the template has no place for a system prompt, it precedes the first question.
  const withSystem = layoutOf(withoutAdded, SYSTEM) ?? {
    ...plain,
    only: `${plain.only}${SYSTEM}\n\n`,
    first: `${plain.first}${SYSTEM}\n\n`,
  };
  const differs = (chat: Chat): boolean =>
    added + fill(chat.system === undefined ? plain : withSystem, chat) !== render(chat);
  const failed = Object.entries(CHECKS).filter(([, chats]) =>
    chats.some((chat) => render(chat) !== undefined && differs(chat)),
  );
  // Every later check repeats the first one's question.
  const differences = failed[0]?.[0] === ANY ? [ANY] : failed.map(([name]) => name);
  return { lines: choice('.System', goLines(withSystem), goLines(plain)), differences };
}

const ANY = 'any conversation';
const turnsOf = (count: number): readonly string[] =>
  Array.from({ length: count }, (_, i) => `Text <${i}> & "é".\n\nMore`);
const CHECKS: Readonly<Record<string, readonly Chat[]>> = {
  [ANY]: [{ system: undefined, turns: turnsOf(1) }],
  'several turns': [3, 5, 9].map((count) => ({ system: undefined, turns: turnsOf(count) })),
  'a system prompt': [1, 3, 9].map((count) => ({ system: 'Be <brief> & "kind".\n\nAlways', turns: turnsOf(count) })),
  'whitespace around a message': [
    ...[1, 5].map((count) => ({ system: '\n Be brief. \n', turns: turnsOf(count).map((text) => `\n ${text} \n`) })),
    { system: undefined, turns: turnsOf(5).map((text) => `\n ${text} \n`) },
  ],
};

function layoutOf(render: Render, system: string | undefined): Layout | undefined {
  const between = (count: number): readonly string[] | undefined => {
    const parts = render({ system, turns: Array(count).fill(TURN) })?.split(TURN);
    return parts?.length === count + 1 ? parts : undefined;
  };
  const [only, end] = between(1) ?? [];
  if (only === undefined || end === undefined) return undefined;
  const [first = only, answer = end, next = only, , last = only] = between(5) ?? [];
  const padded = render({ system: system && ' S0 ', turns: [' T0 ', ' T1 ', 'T2'] }) ?? '';
  const pieces = { system: ' S0 ', user: ' T0 ', [ASSISTANT]: ' T1 ' };
  const trimmed = Object.entries(pieces).filter(([, text]) => padded.includes(text.trim()) && !padded.includes(text));
  return { only, first, answer, next, last, end, trimmed: trimmed.map(([role]) => role) };
}

/** The text that the Go template of {@link goLines} renders. */
function fill(layout: Layout, { system = '', turns }: Chat): string {
  const content = (role: string, text: string): string => (layout.trimmed.includes(role) ? text.trim() : text);
  const text = (part: string): string => part.split(SYSTEM).join(content('system', system));
  const before = (i: number): string => {
    if (roleAt(i) === ASSISTANT) return layout.answer;
    const [isFirst, isLast] = [i === 0, i === turns.length - 1];
    return isFirst ? (isLast ? layout.only : layout.first) : isLast ? layout.last : layout.next;
  };
  return turns.map((turn, i) => text(before(i)) + content(roleAt(i), turn)).join('') + text(layout.end);
}

/**
 * Ollama drops the oldest messages of a long chat, which may then start with an answer. A final answer stays open,
 * so that the model continues it.
 */
function goLines(layout: Layout): readonly string[] {
  const content = (role: string, field: string): string =>
    layout.trimmed.includes(role) ? `{{- template "trim" ${field} }}` : `{{- ${field} }}`;
  const text = (part: string): readonly string[] => [
    part
      .split(SYSTEM)
      .map((each) => (each === '' ? '' : `{{- ${goString(each)} }}`))
      .join(content('system', '$.System')),
  ];
  const question = choice(
    '$begun',
    choice('$last', text(layout.last), text(layout.next)),
    choice('$last', text(layout.only), text(layout.first)),
  );
  return [
    '{{- $begun := false }}',
    '{{- range $i, $_ := .Messages }}',
    ...indented([
      '{{- $last := eq (len (slice $.Messages $i)) 1 }}',
      '{{- if eq .Role "assistant" }}',
      `  {{- if $begun }}${text(layout.answer)[0]}${content(ASSISTANT, '.Content')}{{ end }}`,
      '{{- else if ne .Role "system" }}',
      ...indented([...question, `${content('user', '.Content')}{{ $begun = true }}`]),
      `  {{- if $last }}${text(layout.end)[0]}{{ end }}`,
      '{{- end }}',
    ]),
    '{{- end }}',
  ];
}

const indented = (lines: readonly string[]): readonly string[] => lines.map((line) => `  ${line}`);

const choice = (condition: string, then: readonly string[], otherwise: readonly string[]): readonly string[] =>
  then.join('\n') === otherwise.join('\n')
    ? otherwise
    : [`{{- if ${condition} }}`, ...indented(then), '{{- else }}', ...indented(otherwise), '{{- end }}'];

/** Quotes are escaped too, because three would end the Modelfile's value. Its parser drops unprintable characters. */
const goString = (text: string): string =>
  `"${text.toWellFormed().replace(/["\\]|[^\p{L}\p{N}\p{P}\p{S} ]/gu, (character) => (character === '\n' ? '\\n' : `\\U${character.codePointAt(0)!.toString(16).padStart(8, '0')}`))}"`;
