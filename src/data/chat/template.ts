import { type Context, createContext, Script } from 'node:vm';
import { Template } from '@huggingface/jinja';
import { HelioError } from '../../util/errors.ts';
import type { SpecialTokens } from '../tokenizer/special-tokens.ts';
import type { Conversation, Message } from './conversation.ts';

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
/** The library has no `reject` filter, which Qwen3-Coder uses in a loop. */
const REJECTING_LOOP = /(for (\w+) in [\w.()]+) *\| *reject\(["']in["'], *(\w+)\)(?= *-?%\})/g;
const RESERVED = ['messages', 'tools', 'add_generation_prompt'];
/** The library's `strftime_now` can be overridden only from inside the template. */
const CLOCK = '{% set strftime_now = heliotrope_date %}\n';
const MARKING = `{% macro heliotrope_marks() %}${BEGIN}{{ caller() }}${END}{% endmacro %}\n`;
/** The library's `string` filter prints JavaScript's literals. Qwen3.5 and LFM2 write tool arguments with it. */
const PYTHON_STRING = `{% macro heliotrope_string(value) %}{% if value is boolean %}{{ 'True' if value else 'False' }}\
{% elif value is none %}None{% else %}{{ value | string }}{% endif %}{% endmacro %}\n`;

/** Tells Jinja text from the name of a file or model. */
export const isTemplateText = (text: string): boolean => /\{[{%]/.test(text);

/**
 * Compiles a Jinja chat template with @huggingface/jinja.
 *
 * @param special tokens that templates refer to as `bos_token` and so on
 * @throws HelioError HELIO-1004 if the template is invalid
 */
export function chatTemplate(source: string, special: SpecialTokens): ChatTemplate {
  const tags = source.match(GENERATION) ?? [];
  const marked = source.replace(GENERATION, (_, left: string, end: string | undefined, right: string) =>
    end === undefined ? `{%${left} call heliotrope_marks() ${right}%}` : `{%${left} endcall ${right}%}`,
  );
  const body = CLOCK + (tags.length === 0 ? source : MARKING + marked).replace(REJECTING_LOOP, '$1 if $2 not in $3');
  const template = parse(PYTHON_STRING + body);
  usePythonStrings(template.parsed.body.slice(1));
  let original: Template | undefined;
  const tokens = Object.fromEntries(Object.entries(special).map(([role, token]) => [`${role}_token`, token]));
  const names = new Set(source.match(/\w+/g));
  return {
    marks: tags.length > 0,
    takes: (name) => names.has(name) && !RESERVED.includes(name) && !Object.hasOwn(tokens, name),
    render: ({ tools, chat_template_kwargs: variables, isVerbatim, isBeforeV4 }, messages, addGenerationPrompt) => {
      const isOriginal = isVerbatim === true || isBeforeV4 === true;
      if (isOriginal) original ??= parse(body);
      const text = withTimeout(() =>
        (isOriginal ? original! : template).render({
          ...tokens,
          heliotrope_date: fixedDate,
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

function parse(source: string): Template {
  try {
    if (source.length > MAX_TEMPLATE_LENGTH) throw new Error(`it has more than ${MAX_TEMPLATE_LENGTH} characters`);
    return new Template(source);
  } catch (error) {
    throw new HelioError(
      'HELIO-1004',
      `The tokenizer's chat_template cannot be read: ${error instanceof Error ? error.message : String(error)}.`,
      'Correct chat_template.jinja or chat_template in tokenizer_config.json, or set tokenizer.chatTemplate in the run file.',
      { cause: error },
    );
  }
}

/** Rewrites each `x | string` in a syntax tree as a call of {@link PYTHON_STRING}. */
function usePythonStrings(node: unknown): void {
  if (typeof node !== 'object' || node === null) return;
  for (const child of node instanceof Map ? node.values() : Object.values(node)) usePythonStrings(child);
  const { type, filter, operand } = node as { type?: string; filter?: { value?: string }; operand?: unknown };
  if (type === 'FilterExpression' && filter?.value === 'string')
    Object.assign(node, { type: 'CallExpression', callee: { ...filter, value: 'heliotrope_string' }, args: [operand] });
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
