/** Adds the standard key names to a JSON Schema that was generated from a schema with stored names. */
import { type KeyNames, type KeyPath, renamingsAt } from '../../src/util/formats/key-names.ts';
import type { Schema } from './json-schema.ts';

/** The old name of a key stays valid and is marked deprecated. A mapping may not have both names. */
export function withAliases(schema: Schema, names: KeyNames, path: KeyPath = []): Schema {
  const { properties, items, additionalProperties, anyOf, oneOf } = schema;
  const same = (variant: Schema): Schema => withAliases(variant, names, path);
  return {
    ...schema,
    ...(properties && renamedProperties(properties, names, path)),
    ...(typeof items === 'object' && { items: withAliases(items, names, [...path, '*']) }),
    ...(typeof additionalProperties === 'object' && {
      additionalProperties: withAliases(additionalProperties, names, [...path, '*']),
    }),
    ...(anyOf && { anyOf: anyOf.map(same) }),
    ...(oneOf && { oneOf: oneOf.map(same) }),
  };
}

function renamedProperties(properties: Readonly<Record<string, Schema>>, names: KeyNames, path: KeyPath): Schema {
  const renamed = renamingsAt(names.keys, path).filter(({ stored }) => Object.hasOwn(properties, stored));
  const entries = Object.entries(properties).flatMap(([key, stored]) => {
    const child = renamedValues(withAliases(stored, names, [...path, key]), names, [...path, key]);
    const standard = renamed.find((each) => each.stored === key)?.standard;
    if (standard === undefined) return [[key, child]];
    const { default: _, ...old } = child;
    return [
      [standard, child],
      [key, { ...old, description: `The older name of ${standard}.`, deprecated: true }],
    ];
  });
  const allOf = renamed.map(({ stored, standard }) => ({ not: { type: 'object', required: [standard, stored] } }));
  return { properties: Object.fromEntries(entries), ...(allOf.length > 0 && { allOf }) };
}

function renamedValues(schema: Schema, names: KeyNames, path: KeyPath): Schema {
  const renamed = renamingsAt(names.values, path);
  if (renamed.length === 0) return schema;
  const standardOf = (value: unknown): unknown => renamed.find(({ stored }) => stored === value)?.standard ?? value;
  const { enum: values = [], ...rest } = schema;
  return {
    ...rest,
    default: standardOf(schema.default),
    anyOf: [{ enum: values.map(standardOf) }, { enum: renamed.map(({ stored }) => stored), deprecated: true }],
  };
}
