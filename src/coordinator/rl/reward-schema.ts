import { type SchemaDraft, type SchemaObject, Validator } from '@cfworker/json-schema';
import { z } from 'zod';
import { orUndefined } from '../../util/attempt.ts';

/**
 * The schemas of the `json` reward. The validator ignores keywords that it does not know or cannot use, so a misspelled
 * schema, or an example in place of a schema, would reward every completion. Like Ajv's strict mode, this refuses them.
 */

const all = (names: string, value: z.ZodType) => Object.fromEntries(names.split(' ').map((name) => [name, value]));
const oneOrList = (item: z.ZodType): z.ZodType =>
  z.preprocess((value) => (Array.isArray(value) ? value : [value]), z.array(item));

const expression = z.string().refine((source) => {
  try {
    return Boolean(new RegExp(source, 'u'));
  } catch {
    return false;
  }
}, 'Invalid regular expression');

/** Replaces a boolean schema by an empty one, and drops `x-` extensions. */
const withoutExtensions = (value: unknown): unknown =>
  typeof value === 'boolean'
    ? {}
    : typeof value === 'object' && value !== null && !Array.isArray(value)
      ? Object.fromEntries(Object.entries(value).filter(([key]) => !key.startsWith('x-')))
      : value;

const subschema: z.ZodType = z.lazy(() => z.preprocess(withoutExtensions, keywords));
const names = z.array(z.string());
const keywords = z
  .strictObject({
    ...all('$schema $id id $ref $anchor $recursiveRef $comment title description format', z.string()),
    ...all('contentEncoding contentMediaType', z.string()),
    ...all('const default example examples discriminator $vocabulary', z.unknown()),
    ...all('uniqueItems deprecated readOnly writeOnly $recursiveAnchor', z.boolean()),
    ...all('minimum maximum multipleOf minLength maxLength minItems maxItems', z.number()),
    ...all('minContains maxContains minProperties maxProperties', z.number()),
    ...all('exclusiveMinimum exclusiveMaximum', z.union([z.number(), z.boolean()])),
    ...all('not if then else contains propertyNames contentSchema', subschema),
    ...all('additionalProperties additionalItems unevaluatedProperties unevaluatedItems', subschema),
    ...all('allOf anyOf oneOf prefixItems', z.array(subschema)),
    ...all('properties $defs definitions dependentSchemas', z.record(z.string(), subschema)),
    type: oneOrList(z.enum(['object', 'array', 'string', 'number', 'integer', 'boolean', 'null'])),
    items: oneOrList(subschema),
    enum: z.array(z.unknown()),
    required: names,
    pattern: expression,
    patternProperties: z.record(expression, subschema),
    dependentRequired: z.record(z.string(), names),
    dependencies: z.record(z.string(), z.union([names, subschema])),
  })
  .partial();

/** Why a value is not a usable JSON Schema, or undefined. */
export function schemaProblem(schema: unknown): string | undefined {
  if (typeof schema !== 'object' || schema === null || Array.isArray(schema)) return 'it is not a JSON Schema';
  const issue = subschema.safeParse(schema).error?.issues[0];
  if (issue !== undefined) return `it is not a JSON Schema (at /${issue.path.join('/')}: ${issue.message})`;
  const root = withoutDraft(schema);
  const validator = new Validator(root, { defaultDraft: draftOf(schema) });
  const parts = partsOf(root);
  const broken = parts.find((part) => part.$ref !== undefined && validator.resolve(part.$ref, part) === undefined);
  if (broken !== undefined) return `its $ref ${broken.$ref} is not defined in the schema`;
  const bounds = parts.flatMap(exclusiveBoundsOf).map((bound) => typeof bound);
  if (bounds.includes('boolean') && (bounds.includes('number') || draftOf(schema) !== '4'))
    return 'it mixes keywords of later drafts with exclusive bounds of true or false; give those as numbers';
  const isEndless = orUndefined(() => parts.map((part) => validator.validateAt(null, part))) === undefined;
  return isEndless ? 'its references form a cycle' : undefined;
}

const DATA_KEYWORDS = new Set(
  'const enum default example examples discriminator $vocabulary dependentRequired'.split(' '),
);
const NAMED_SCHEMAS = new Set(
  'properties patternProperties $defs definitions dependentSchemas dependencies'.split(' '),
);

/** A schema and all its subschemas. */
function partsOf(value: unknown): readonly SchemaObject[] {
  if (Array.isArray(value)) return value.flatMap(partsOf);
  if (typeof value !== 'object' || value === null) return [];
  const inner = Object.entries(value).flatMap(([key, each]) =>
    DATA_KEYWORDS.has(key) || key.startsWith('x-') ? [] : partsOf(NAMED_SCHEMAS.has(key) ? Object.values(each) : each),
  );
  return [value, ...inner];
}

const exclusiveBoundsOf = (part: SchemaObject): readonly unknown[] =>
  [part.exclusiveMinimum, part.exclusiveMaximum].filter((bound) => bound !== undefined);

/** The validator ignores the keywords of other drafts, so a keyword overrides the draft that the schema declares. */
function draftOf(schema: SchemaObject): SchemaDraft {
  const parts = partsOf(schema);
  const used = new Set(parts.flatMap(Object.keys));
  const uses = (keywords: string): boolean => keywords.split(' ').some((name) => used.has(name));
  const bounds = parts.flatMap(exclusiveBoundsOf);
  const hasFlags = bounds.some((bound) => typeof bound === 'boolean');
  const declared = hasFlags ? 'draft-04' : (schema.$schema ?? '');
  const isOld =
    /draft-0?[467]/.test(declared) &&
    !uses('dependentRequired dependentSchemas unevaluatedItems unevaluatedProperties minContains maxContains $anchor');
  if (uses('prefixItems')) return '2020-12';
  if (uses('$recursiveRef') || (uses('additionalItems') && !isOld)) return '2019-09';
  if (!isOld) return '2020-12';
  const isLater = uses('const if contains propertyNames') || (bounds.length > 0 && !hasFlags);
  return /draft-0?4/.test(declared) && !isLater ? '4' : '7';
}

const withoutDraft = ({ $schema: _, ...schema }: SchemaObject): SchemaObject => schema;

/** The schema must have passed {@link schemaProblem}. */
export function satisfiesSchema(value: unknown, schema: SchemaObject): boolean {
  return new Validator(withoutDraft(schema), { defaultDraft: draftOf(schema) }).is(value);
}
