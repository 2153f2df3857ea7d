/** The reference page of a file's keys, from its published JSON Schema. */
import { readFileSync } from 'node:fs';
import type { Schema } from './json-schema.ts';
import { code, item, page, wrap } from './markdown.ts';

/** A key's schema in one variant of a union. */
interface KeySchema extends Schema {
  /** The `kind` of the variant, if the union has kinds. */
  readonly kind?: string;
  readonly isRequired?: boolean;
}

const variantsOf = (schema: Schema): Schema[] =>
  schema.deprecated ? [] : [schema, ...(schema.anyOf ?? schema.oneOf ?? []).flatMap(variantsOf)];

/** The keys directly below `key`. The variants of a union contribute to the same keys. */
function childrenOf(key: string, schemas: readonly Schema[]): Map<string, KeySchema[]> {
  const children = new Map<string, KeySchema[]>();
  const add = (name: string, child: KeySchema) => children.set(name, [...(children.get(name) ?? []), child]);
  const variants = schemas.flatMap(variantsOf);
  const isRequired = (name: string): boolean =>
    variants.every(({ properties, required = [] }) => properties === undefined || required.includes(name));
  for (const { properties = {}, items, additionalProperties } of variants) {
    const kind = properties.kind?.const;
    for (const [name, child] of Object.entries(properties).filter(([, { deprecated }]) => !deprecated))
      add(key === '' ? name : `${key}.${name}`, {
        ...child,
        isRequired: isRequired(name),
        ...(kind === undefined ? {} : { kind: String(kind) }),
      });
    if (typeof items === 'object') add(`${key}[]`, items);
    if (typeof additionalProperties === 'object') add(`${key}.NAME`, additionalProperties);
  }
  return children;
}

const numberText = (value: number): string =>
  value !== 0 && (Math.abs(value) >= 1e9 || Math.abs(value) < 1e-3) && /^-?1e/.test(value.toExponential())
    ? value.toExponential().replace('+', '')
    : value.toLocaleString('en-US', { maximumFractionDigits: 20 });

function rangeText({ minimum, maximum, exclusiveMinimum, exclusiveMaximum }: Schema): string {
  // Zod gives every integer the bounds of a safe integer.
  const isBound = (bound: number | undefined): bound is number =>
    bound !== undefined && Math.abs(bound) < Number.MAX_SAFE_INTEGER;
  if (isBound(minimum) && isBound(maximum)) return ` from ${numberText(minimum)} to ${numberText(maximum)}`;
  const bounds = [
    ['≥', minimum],
    ['>', exclusiveMinimum],
    ['≤', maximum],
    ['<', exclusiveMaximum],
  ] as const;
  return bounds.flatMap(([sign, bound]) => (isBound(bound) ? [` ${sign} ${numberText(bound)}`] : [])).join(' and');
}

/** The accepted types and values, such as "integer from 1 to 8" and "`all`". */
function typesOf(schemas: readonly Schema[]): readonly string[] {
  const types = schemas.flatMap(variantsOf).flatMap((schema) => {
    const { type = [], items, prefixItems } = schema;
    const values = schema.enum ?? (schema.const === undefined ? undefined : [schema.const]);
    if (values !== undefined) return values.map(code);
    if (type === 'integer' || type === 'number') return `${type}${rangeText(schema)}`;
    if (type === 'object') return 'mapping';
    if (type !== 'array') return type;
    const each = typesOf(prefixItems ?? (typeof items === 'object' ? [items] : [])).join(' or ');
    return `list of ${prefixItems === undefined ? '' : `${prefixItems.length} × `}${each}`;
  });
  return [...new Set(types)].filter((type) => type !== code(true) || !types.includes('boolean'));
}

function heading(key: string, schemas: readonly KeySchema[]): string {
  const types = new Intl.ListFormat('en-GB', { type: 'disjunction' }).format(typesOf(schemas));
  const facts = [types, schemas.every(({ isRequired }) => isRequired) ? 'required' : ''].filter(Boolean);
  return `${code(key)}${facts.length === 0 ? '' : ` (${facts.join('; ')})`}`;
}

function describe(schemas: readonly Schema[]): string {
  const variants = schemas.flatMap(variantsOf);
  const description = [...new Set(variants.flatMap((each) => each.description ?? []))].join(' ');
  const fallback = variants.find((each) => ['string', 'number', 'boolean'].includes(typeof each.default))?.default;
  return [
    description,
    ...(fallback === undefined || /\bDefault|[;(]\s?default/.test(description) ? [] : [`Default: ${code(fallback)}.`]),
  ]
    .join(' ')
    .trim();
}

/** Where a key belongs to some kinds of a union, each description names its kinds. */
function keyText(schemas: readonly KeySchema[]): string {
  if (schemas.some(({ kind }) => kind === undefined)) return describe(schemas);
  const byText = Map.groupBy(schemas, (each) =>
    each.const === undefined ? describe([each]) : (each.description ?? ''),
  );
  const label = (group: readonly KeySchema[]): string => group.map(({ kind }) => kind).join('/');
  return [...byText].flatMap(([text, group]) => (text === '' ? [] : `With ${label(group)}: ${text}`)).join(' ');
}

/** @param appendix sections that follow the keys */
export function schemaPage(
  title: string,
  name: string,
  introduction: string,
  appendix: readonly string[] = [],
): string {
  const file = `schema/${name}.schema.json`;
  /** The parent under which each key was first described. Identical keys elsewhere refer to it. */
  const firstListed = new Map<string, string>();

  function lines(key: string, schemas: readonly KeySchema[]): string[] {
    const text = keyText(schemas);
    if (key.endsWith('.fallback')) return [item(`${code(key)}: ${text} Each has the keys above.`)];
    const shared = new Map<string, string[]>();
    const nested = [...childrenOf(key, schemas)].flatMap(([child, each]) => {
      const name = child.slice(key.length);
      const identity = JSON.stringify([name, each]);
      const earlier = firstListed.get(identity);
      if (earlier === undefined) firstListed.set(identity, key);
      if (earlier === undefined || !name.startsWith('.')) return lines(child, each);
      shared.set(earlier, [...(shared.get(earlier) ?? []), code(name.slice(1))]);
      return [];
    });
    const references = [...shared].map(([parent, names]) =>
      item(`${code(`${key}.*`)}: ${names.join(', ')} as in ${code(parent)}.`),
    );
    return [
      ...(text === '' && /(\[\]|\.NAME)$/.test(key) ? [] : [item(`${heading(key, schemas)}${text && `: ${text}`}`)]),
      ...nested,
      ...references,
    ];
  }

  const groups = [...childrenOf('', [JSON.parse(readFileSync(new URL(`../../${file}`, import.meta.url), 'utf8'))])].map(
    ([key, each]) => [key, lines(key, each)] as const,
  );
  return page(title, file, [
    wrap(
      `${introduction} The [JSON Schema](../../${file}) enables completion in editors. A required key is needed only if its section is present.`,
    ),
    groups.flatMap(([, items]) => (items.length === 1 ? items : [])).join('\n'),
    ...groups.flatMap(([key, items]) => (items.length > 1 ? [`## ${key}`, items.join('\n')] : [])),
    ...appendix,
  ]);
}
