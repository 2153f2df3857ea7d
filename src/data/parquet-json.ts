/** Writes a Parquet row as JSON that keeps the types of its numbers and the order of its fields. */

import type { SchemaTree } from 'hyparquet';
import { floatText } from '../util/formats/exact-json.ts';
import { shortestSingle } from '../util/formats/single-precision.ts';

/** An empty field of the rows with tools, whose nulls may stand for omitted keys (`chat/tool-arguments.ts`). */
export const PARQUET_FIELD = '(parquet)';
const TOOL_STRUCTURE = /"(?:arguments|args|parameters|input|input_schema)":\{/;

/** A value of Parquet's JSON type, which is not parsed. */
class JsonText {
  readonly text: string;

  constructor(bytes: Uint8Array) {
    this.text = new TextDecoder().decode(bytes);
  }

  /** The text is checked, because it could otherwise add fields or lines. */
  toLine(): string {
    JSON.parse(this.text);
    return this.text.replace(/[\r\n]/g, ' ');
  }
}

export const JSON_PARSERS = { jsonFromBytes: (bytes: Uint8Array): unknown => bytes && new JsonText(bytes) };

/**
 * @param row read with {@link JSON_PARSERS}
 * @param shortens whether single-precision numbers get their own digits, instead of those of a double
 */
export function rowJson(row: Readonly<Record<string, unknown>>, schema: SchemaTree, shortens = false): string {
  const members = Object.entries(row).map(([name, value]) => {
    const column = childOf(schema, name);
    // pandas stores a column of integers with gaps as floats, and an answer of 3 should not become 3.0.
    const json =
      typeof value === 'number'
        ? JSON.stringify(numberIn(value, column, shortens))
        : valueJson(value, column, shortens);
    return `${JSON.stringify(name)}:${json}`;
  });
  const hasTools = members.some((member) => TOOL_STRUCTURE.test(member));
  return `{${[...members, ...(hasTools ? [`"${PARQUET_FIELD}":null`] : [])].join(',')}}`;
}

const childOf = (node: SchemaTree | undefined, name: string): SchemaTree | undefined =>
  node?.children.find(({ element }) => element.name === name);

const isOf = (node: SchemaTree | undefined, type: 'LIST' | 'MAP'): boolean =>
  (node?.element.converted_type ?? node?.element.logical_type?.type) === type;

const numberIn = (value: number, node: SchemaTree | undefined, shortens: boolean): number =>
  shortens && node?.element.type === 'FLOAT' ? shortestSingle(value) : value;

function valueJson(given: unknown, node: SchemaTree | undefined, shortens: boolean): string {
  const value = typeof given === 'number' ? numberIn(given, node, shortens) : given;
  if (value === null || value === undefined) return 'null';
  if (typeof value === 'bigint') return String(value);
  if (value instanceof JsonText) return value.toLine();
  if (Number.isInteger(value) && /^(FLOAT|DOUBLE)$/.test(node?.element.type ?? '')) return floatText(value as number);
  if (Array.isArray(value)) {
    const repeated = isOf(node, 'LIST') ? node!.children[0] : undefined;
    const item = repeated?.children.length === 1 ? repeated.children[0] : (repeated ?? node);
    return `[${value.map((each) => valueJson(each, item, shortens)).join(',')}]`;
  }
  if (typeof value !== 'object' || value instanceof Date || ArrayBuffer.isView(value)) return JSON.stringify(value);
  const fields = value as Readonly<Record<string, unknown>>;
  const declared = node?.children.map(({ element }) => element.name) ?? [];
  const isStruct =
    declared.length > 0 && !isOf(node, 'MAP') && Object.keys(fields).every((name) => declared.includes(name));
  const members = (isStruct ? declared : Object.keys(fields))
    .filter((name) => fields[name] !== undefined)
    .map((name) => {
      const member = isOf(node, 'MAP') ? node!.children[0]?.children[1] : childOf(node, name);
      return `${JSON.stringify(name)}:${valueJson(fields[name], member, shortens)}`;
    });
  return `{${members.join(',')}}`;
}
