import { HelioError } from '../../util/errors.ts';
import { parseExactRecord, parseJsonRecord } from '../../util/formats/json-records.ts';
import { shownName } from '../reading-report.ts';
import { foldField, type JsonObject } from '../record-fields.ts';
import { CHOICES, CHOSEN, MEDIA, MESSAGES, NAMES, REJECTED, VERDICTS } from './field-names.ts';

/** Every cell of a table is text. This restores the lists, objects and flags that the same record has in JSON. */

const folded = (...names: readonly string[]): ReadonlySet<string> => new Set(names.map(foldField));
const TEMPLATE_INPUTS = ['tools', 'functions', 'history', 'documents', 'chat_template_kwargs'];
const ALWAYS_NESTED = folded(...MESSAGES, ...MEDIA, ...CHOICES, ...TEMPLATE_INPUTS, 'answers', 'reward_model');
/** These columns hold text, which may be JSON that the model should write, unless the cell is a list of messages. */
const TEXT_OR_MESSAGES = folded(...NAMES.prompts, 'completion', ...CHOSEN, ...REJECTED, 'text');
const SIDES = folded(...CHOSEN, ...REJECTED);
const LABELS = folded(...VERDICTS);
/** A named column is read like any prompt, whatever its name would mean. `answers` remains a list of alternatives. */
function roleOf(name: string, pair: readonly string[]): string {
  const column = foldField(name);
  return column !== 'answers' && pair.some((named) => foldField(named) === column) ? 'prompt' : column;
}

const ROLE = /["'](?:role|from)["']\s*:\s*["'](?:system|user|human|assistant|gpt|model)["']/;
const CONTENT = /["'](?:content|value|parts|tool_calls)["']\s*:/;

/**
 * @param isExact whether the values get the marks of `formats/exact-json.ts`
 * @param pair the columns that the run names as the prompt and its completion
 * @throws HelioError HELIO-1003 if a cell begins as a list of messages but cannot be parsed
 */
export function withNestedValues(
  cells: JsonObject,
  source: string,
  isExact = false,
  pair: readonly string[] = [],
): JsonObject {
  const valueIn = (name: string, cell: string): unknown => {
    const column = roleOf(name, pair);
    if (column === 'enablethinking') return flagIn(cell);
    if (!/^\s*[[{]/.test(cell)) return cell;
    if (ALWAYS_NESTED.has(column)) return parseLiteral(cell, source, isExact) ?? cell;
    const start = SIDES.has(column) ? /^\s*(?:\[\s*)?\{/ : /^\s*(?:\[\s*\{|\{\s*["']messages["'])/;
    if (!(TEXT_OR_MESSAGES.has(column) && start.test(cell) && ROLE.test(cell) && CONTENT.test(cell))) return cell;
    const messages = parseLiteral(cell, source, isExact);
    if (messages !== undefined) return messages;
    throw new HelioError(
      'HELIO-1003',
      `${source} has messages in ${shownName(name)} that are not valid JSON.`,
      'Correct the cell. Excel cuts cells off at 32,767 characters: use JSON Lines for longer ones.',
    );
  };
  return Object.fromEntries(Object.entries(cells).map(([name, cell]) => [name, valueIn(name, String(cell))]));
}

const flagIn = (cell: string): unknown =>
  /^\s*(?:true|false)\s*$/i.test(cell) ? /t/i.test(cell) : /^\s*[01](?:\.0)?\s*$/.test(cell) ? Number(cell) : cell;

/** In training, a label of FALSE or 0 marks an answer to avoid. */
export const withLabelFlags = (record: JsonObject, pair: readonly string[] = []): JsonObject =>
  Object.fromEntries(
    Object.entries(record).map(([name, cell]) => [name, LABELS.has(roleOf(name, pair)) ? flagIn(String(cell)) : cell]),
  );

const PYTHON_TOKEN = /'[^'\\]*(?:\\.[^'\\]*)*'|"[^"\\]*(?:\\.[^"\\]*)*"|True|False|None|(?<=['"}\]])\s+(?=['"{[])/gs;
const PYTHON_ESCAPE = /\\(x[\da-fA-F]{2}|u[\da-fA-F]{4}|U00(?:0[\da-fA-F]|10)[\da-fA-F]{4}|.)/gs;
const UNESCAPED: Readonly<Record<string, string>> = { n: '\n', r: '\r', t: '\t', '\\': '\\', "'": "'", '"': '"' };
const CONSTANTS: Readonly<Record<string, string>> = { True: 'true', False: 'false', None: 'null' };

/** The value of a Python string literal, given without its quotes. */
export const unescapePython = (body: string): string =>
  body.replace(PYTHON_ESCAPE, (whole, code: string) =>
    code.length > 1 ? String.fromCodePoint(Number.parseInt(code.slice(1), 16)) : (UNESCAPED[code] ?? whole),
  );

/** Parses JSON, or what pandas writes: Python literals, and NumPy arrays without commas. Undefined for other text. */
export function parseLiteral(text: string, source: string, isExact = false): unknown {
  const parse = (json: string): unknown =>
    (isExact ? parseExactRecord : parseJsonRecord)(json, { name: source, code: 'HELIO-1003' });
  const asJson = (token: string): string =>
    /^['"]/.test(token) ? JSON.stringify(unescapePython(token.slice(1, -1))) : (CONSTANTS[token] ?? ',');
  return parse(text) ?? parse(text.replace(PYTHON_TOKEN, asJson));
}
