/**
 * Reads the tool calls that a model has written: as JSON (Qwen 2.5 and 3, Llama, Mistral, gpt-oss), in tags (Qwen 3.5,
 * Nemotron, GLM), as Python (LFM2, OLMo) or in Gemma 4's notation.
 */
import { parseExactJson } from '../../util/formats/json-records.ts';
import { isObject } from '../record-fields.ts';

export interface Tool {
  readonly type: 'function';
  readonly function: { readonly name: string; readonly parameters?: unknown };
}

export interface CalledTool {
  readonly name: string;
  /** With the marks of `formats/exact-json.ts`. */
  readonly arguments: Readonly<Record<string, unknown>>;
}

export const CALL_OPENERS = [
  '<tool_call>',
  '<|tool_call>',
  '[TOOL_CALLS]',
  '<|tool_call_start|>',
  '<function_calls>',
  '<|python_tag|>',
];
const CALL_CLOSERS = ['</tool_call>', '<tool_call|>', '<|tool_call_end|>', '</function_calls>'];
/** The special tokens that belong to a call's text. */
export const isCallToken = (token: string): boolean =>
  CALL_OPENERS.includes(token) ||
  CALL_CLOSERS.includes(token) ||
  /^(?:\[ARGS\]|<\|"\|>|<\/?(?:arg_|function|parameter).*)$/.test(token);

const anyOf = (markers: readonly string[]): RegExp =>
  new RegExp(markers.map((each) => each.replace(/[|[\]]/g, '\\$&')).join('|'));
const [OPENS, CLOSES] = [anyOf(CALL_OPENERS), anyOf(CALL_CLOSERS)];

/**
 * @param text a reply from its first call on
 * @returns the calls and the text after them; undefined if a call is malformed or names no given tool
 */
export function readToolCalls(
  text: string,
  tools: readonly Tool[],
): { readonly calls: readonly CalledTool[]; readonly rest: string } | undefined {
  const calls: CalledTool[] = [];
  let rest = '';
  for (const block of text.split(OPENS).filter((each) => each.trim() !== '')) {
    const [body, ...after] = block.split(CLOSES);
    for (const call of candidatesIn(body!.trim(), after.length > 0, tools)) {
      if (!isObject(call)) return undefined;
      const name = tools.find((tool) => tool.function.name === call.name)?.function.name;
      const values = 'arguments' in call ? call.arguments : (call.parameters ?? {});
      if (name === undefined || !isObject(values)) return undefined;
      calls.push({ name, arguments: values });
    }
    rest += after.join('');
  }
  return calls.length === 0 ? undefined : { calls, rest: rest.trim() };
}

function candidatesIn(body: string, isClosed: boolean, tools: readonly Tool[]): readonly unknown[] {
  const json = parseExactJson(body);
  if (json !== undefined) return [json].flat();
  const [, name = '', tail = ''] = /^(?:call:|<function=|\[)?([\w.-]+)(.*)$/s.exec(body) ?? [];
  if (tail.startsWith('[ARGS]')) return [{ name, arguments: parseExactJson(tail.slice('[ARGS]'.length)) }];
  if (tail.startsWith('{')) return [{ name, arguments: parseExactJson(gemmaAsJson(tail)) }];
  if (tail.startsWith('(')) return [parseExactJson(`[${pythonAsJson(body)}]`)].flat(2);
  // Without its closing tag, a call may lack arguments that the token limit has cut off.
  return [
    isClosed
      ? {
          name,
          arguments: taggedArguments(
            tail,
            tools.find((tool) => tool.function.name === name),
          ),
        }
      : undefined,
  ];
}

const gemmaAsJson = (text: string): string =>
  text.replace(/<\|"\|>(.*?)<\|"\|>|[^\s{}[\],:<]+(?=:)/gs, (key, quoted?: string) => JSON.stringify(quoted ?? key));

const PYTHON_CONSTANTS: ReadonlyMap<string, string> = new Map([
  ['True', 'true'],
  ['False', 'false'],
  ['None', 'null'],
]);
const PYTHON_TOKEN = /"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|[\w.-]+[(=]?|\)(?:\s+(?=\w))?/gs;

const pythonAsJson = (text: string): string =>
  text.replace(PYTHON_TOKEN, (token) => {
    if (/^["']/.test(token)) return `"${token.slice(1, -1).replace(/\\.|["\n\t]/gs, asJsonEscape)}"`;
    if (token.endsWith('(')) return `{"name":"${token.slice(0, -1)}","arguments":{`;
    if (token.endsWith('=')) return `"${token.slice(0, -1)}":`;
    // OLMo separates its calls by line breaks.
    if (token.startsWith(')')) return token === ')' ? '}}' : '}},';
    return PYTHON_CONSTANTS.get(token) ?? token;
  });

function asJsonEscape(written: string): string {
  if (written.length === 1) return JSON.stringify(written).slice(1, -1);
  return written === "\\'" ? "'" : written;
}

const TAGGED_ARGUMENT =
  /<parameter=([^>]+)>\n?(.*?)\n?<\/parameter>|<arg_key>(.*?)<\/arg_key>\s*<arg_value>(.*?)<\/arg_value>/gs;

/** Tags hold strings without quotes, so only the tool's schema tells `"2"` from `2`. */
function taggedArguments(text: string, tool: Tool | undefined): object | undefined {
  if (!/^>?\s*(?:<\/function>)?$/.test(text.replace(TAGGED_ARGUMENT, ''))) return undefined;
  const { parameters } = tool?.function ?? {};
  const schemas = isObject(parameters) && isObject(parameters.properties) ? parameters.properties : {};
  return Object.fromEntries(
    [...text.matchAll(TAGGED_ARGUMENT)].map((match) => {
      const [key, written] = [match[1] ?? match[3]!, match[2] ?? match[4]!];
      const value = takesString(schemas[key]) ? written : parseExactJson(PYTHON_CONSTANTS.get(written) ?? written);
      return [key, value === undefined ? written : value];
    }),
  );
}

const takesString = (schema: unknown): boolean =>
  isObject(schema) && ([schema.type].flat().includes('string') || [schema.anyOf].flat().some(takesString));
