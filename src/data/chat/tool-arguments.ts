/**
 * Undoes what Apache Arrow does to tools and their calls. It stores all calls in one structure, so each gets the
 * arguments of all others as nulls, and an integer becomes a float if another call has a float of that name.
 */
import { spellingOf } from '../../util/formats/exact-json.ts';
import { isObject, type JsonObject } from '../record-fields.ts';
import type { Message, ToolCall } from './conversation.ts';
import type { RecordPlace } from './read-messages.ts';

const alternativesOf = (schema: unknown): readonly JsonObject[] =>
  isObject(schema) ? [schema, ...[schema.anyOf ?? [], schema.oneOf ?? []].flat().flatMap(alternativesOf)] : [];

const hasType = (schema: unknown, wanted: string): boolean =>
  alternativesOf(schema).some(({ type }) => [type].flat().includes(wanted));

const allowsNull = (schema: unknown): boolean =>
  hasType(schema, 'null') ||
  alternativesOf(schema).some(({ nullable, enum: values }) => nullable === true || [values].flat().includes(null));

const partOf = (schema: unknown, key: 'properties' | 'items'): JsonObject | undefined =>
  alternativesOf(schema)
    .map((each) => each[key])
    .find(isObject);

/** In a schema, only `default` and `const` can be null. In Parquet, even these may come from another tool. */
export function withoutSchemaNulls(schema: unknown, place: RecordPlace): unknown {
  if (Array.isArray(schema)) return schema.map((each) => withoutSchemaNulls(each, place));
  if (!isObject(schema)) return schema;
  const isKept = ([key, value]: readonly [string, unknown]): boolean =>
    value != null || (place.isParquet ? key === 'default' && allowsNull(schema) : key === 'default' || key === 'const');
  const kept = Object.entries(schema).filter(isKept);
  return Object.fromEntries(kept.map(([key, each]) => [key, withoutSchemaNulls(each, place)]));
}

/** The message, with the arguments that its tool calls had before Arrow stored them. */
export function withOwnArguments(message: Message, tools: readonly unknown[], place: RecordPlace): Message {
  if (message.tool_calls === undefined) return message;
  type Tool = { readonly function?: { readonly name?: unknown; readonly parameters?: unknown } };
  const calls = (message.tool_calls as readonly ToolCall[]).map((call) => {
    const tool = (tools as readonly Tool[]).find((each) => each?.function?.name === call.function.name);
    const findings = new Set<string>();
    const own = restored(call.function.arguments, tool?.function?.parameters, place, findings);
    for (const finding of findings) place.report?.add(finding, place.source, 'call');
    return { ...call, function: { ...call.function, arguments: own } };
  });
  return { ...message, tool_calls: calls };
}

/** JSON can omit an argument, so its nulls are kept unless the tool has no such parameter. */
function restored(value: unknown, schema: unknown, place: RecordPlace, findings: Set<string>): unknown {
  const { isParquet, isExact } = place;
  if (Array.isArray(value)) return value.map((each) => restored(each, partOf(schema, 'items'), place, findings));
  const isPromoted = isParquet && spellingOf(value)?.endsWith('.0') && hasType(schema, 'integer');
  if (isPromoted && !hasType(schema, 'number')) return Number(spellingOf(value));
  if (!isObject(value)) return value;
  const properties = partOf(schema, 'properties');
  const isKept = ([name, each]: readonly [string, unknown]): boolean => {
    if (each != null) return true;
    const isForeign = properties !== undefined && !Object.hasOwn(properties, name);
    const isAllowed = allowsNull(properties?.[name]);
    if (isForeign) findings.add('Null arguments that the tool does not have are left out');
    else if (isParquet && isAllowed)
      findings.add('Null arguments that the tool allows are kept, but may be omitted ones');
    else if (isParquet) findings.add('Null arguments, which Parquet stores for omitted ones, are left out');
    else if (!isAllowed && (properties?.[name] as JsonObject | null | undefined)?.type !== undefined)
      findings.add('Null arguments that the tool does not allow are trained on');
    return !isForeign && (isAllowed || !isParquet);
  };
  const kept = Object.entries(value).filter(isKept);
  return Object.fromEntries(
    isExact ? kept.map(([name, each]) => [name, restored(each, properties?.[name], place, findings)]) : kept,
  );
}
