import { type Context, createContext, Script } from 'node:vm';
import { HelioError } from '../../util/errors.ts';
import { PythonInterpreter, parseTemplate } from '../jinja/interpreter.ts';
import type { SpecialTokens } from '../tokenizer/special-tokens.ts';
import { type Conversation, isCurrent, type Message } from './conversation.ts';
import { earlierRenderer, type Render } from './template-v4.ts';

/** A conversation as text, and which characters the template marks as the assistant's. */
export interface Rendered {
  readonly text: string;
  readonly spans: readonly Span[];
}

export interface Span {
  readonly begin: number;
  readonly end: number;
}

export interface ChatTemplate {
  /** Whether the template marks the assistant's text by `{% generation %}`. */
  readonly marks: boolean;
  /** Whether the template reads a variable of this name, and a record may set it. */
  takes(name: string): boolean;
  /** @throws Error if the template raises one, times out, or produces too much text */
  render(conversation: Conversation, messages: readonly Message[], addGenerationPrompt: boolean): Rendered;
}

/** A template is untrusted code, so its length, output and run time are limited. */
const MAX_TEMPLATE_LENGTH = 2 ** 18;
const MAX_OUTPUT_LENGTH = 2 ** 24;
const RENDER_TIMEOUT_MS = 20_000;

/** Unicode noncharacters, which do not occur in text. */
const [BEGIN, END] = ['\ufdd0', '\ufdd1'] as const;
const MARKS = new RegExp(`[${BEGIN}${END}]`, 'g');
/** Matches `{% generation %}` tags. Each is replaced by exactly one tag, so Jinja's whitespace control is unchanged. */
const GENERATION = /\{%(-?\+?)\s*(end)?generation\s*(-?\+?)%\}/g;
const RESERVED = ['messages', 'tools', 'add_generation_prompt'];
const MARKING = `{% macro heliotrope_marks() %}${BEGIN}{{ caller() }}${END}{% endmacro %}\n`;

/** Tells Jinja text from the name of a file or model. */
export const isTemplateText = (text: string): boolean => /\{[{%]/.test(text);

/**
 * Compiles a Jinja chat template as `transformers` configures it.
 *
 * @param special tokens that templates refer to as `bos_token` and so on
 * @throws HelioError HELIO-1004 if the template is invalid
 */
export function chatTemplate(source: string, special: SpecialTokens): ChatTemplate {
  const tags = source.match(GENERATION) ?? [];
  const marked = source.replace(GENERATION, (_, left: string, end: string | undefined, right: string) =>
    end === undefined ? `{%${left} call heliotrope_marks() ${right}%}` : `{%${left} endcall ${right}%}`,
  );
  const body = tags.length === 0 ? source : MARKING + marked;
  const current = compile(body);
  const earlier = new Map<boolean, Render>();
  const rendererFor = (conversation: Conversation): Render => {
    if (isCurrent(conversation)) return current;
    const isV4 = conversation.isBeforeV5 === true;
    if (!earlier.has(isV4)) earlier.set(isV4, earlierRenderer(body, isV4));
    return earlier.get(isV4)!;
  };
  const tokens = Object.fromEntries(Object.entries(special).map(([role, token]) => [`${role}_token`, token]));
  const names = new Set(source.match(/\w+/g));
  return {
    marks: tags.length > 0,
    takes: (name) => names.has(name) && !RESERVED.includes(name) && !Object.hasOwn(tokens, name),
    render: (conversation, messages, addGenerationPrompt) => {
      const { tools, chat_template_kwargs: variables } = conversation;
      const render = rendererFor(conversation);
      const text = withTimeout(() =>
        render({
          ...tokens,
          strftime_now: fixedDate,
          messages,
          tools: tools ?? null,
          documents: null,
          ...variables,
          add_generation_prompt: addGenerationPrompt,
        }),
      );
      if (text.length > MAX_OUTPUT_LENGTH) throw new Error(`the rendered text is too long (${text.length} characters)`);
      return unmarked(text);
    },
  };
}

function raise(message: unknown): never {
  throw new Error(String(message));
}

function compile(source: string): Render {
  try {
    if (source.length > MAX_TEMPLATE_LENGTH) throw new Error(`it has more than ${MAX_TEMPLATE_LENGTH} characters`);
    const program = parseTemplate(source, true);
    return (variables) => new PythonInterpreter().render(program, { ...variables, raise_exception: raise });
  } catch (error) {
    throw new HelioError(
      'HELIO-1004',
      `The tokenizer's chat_template cannot be read: ${error instanceof Error ? error.message : String(error)}.`,
      'Correct chat_template.jinja or chat_template in tokenizer_config.json, or set tokenizer.chatTemplate in the run file.',
      { cause: error },
    );
  }
}

/** A fixed date, so that a resumed run reads the same text: the one that Llama's templates use without a clock. */
function fixedDate(format: string): string {
  const parts: Readonly<Record<string, string>> = { Y: '2024', m: '07', d: '26', b: 'Jul', B: 'July' };
  return String(format).replace(/%(.)/g, (whole, key: string) => (Object.hasOwn(parts, key) ? parts[key]! : whole));
}

const script = new Script('work()');
let context: Context | undefined;
let isTimed = false;

/**
 * A vm script's timeout also interrupts the functions that the script calls. Each timeout starts a thread, so nested
 * calls share the outer one.
 */
export function withTimeout<T>(work: () => T): T {
  if (isTimed) return work();
  context ??= createContext({});
  context.work = work;
  isTimed = true;
  try {
    return script.runInContext(context, { timeout: RENDER_TIMEOUT_MS }) as T;
  } finally {
    isTimed = false;
  }
}

function unmarked(text: string): Rendered {
  const spans: Span[] = [];
  let begin = 0;
  let marks = 0;
  for (const { 0: mark, index } of text.matchAll(MARKS)) {
    const place = index - marks++;
    if (mark === BEGIN) begin = place;
    else if (place > begin) spans.push({ begin, end: place });
  }
  return { text: text.replace(MARKS, ''), spans };
}
