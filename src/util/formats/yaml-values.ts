import { isMap, isScalar, isSeq, type Node, type Scalar, type YAMLMap, type YAMLSeq } from 'yaml';
import { foldName, normalizeText } from './cells.ts';
import { numberReadings } from './numbers.ts';
import { accepts, alternativesOf, childrenOf, keywordOf, type SchemaPart } from './schema-parts.ts';

/**
 * YAML values as people type them: MLP, no, 0,25, 2,000, 25%, 8 kW. The schema of each key decides the reading, and a
 * value that the schema accepts is never changed. Separators that YAML would silently misread are refused.
 */

export interface TypedDocument {
  readonly text: string;
  /** Throws the caller's error. `what` has no final period. */
  readonly refuse: (offset: number, what: string, remedy: string) => never;
  /** The schema's name for the last key of a path, if the document may use other names. */
  readonly storedKey?: (path: readonly PropertyKey[]) => PropertyKey;
}

interface Place extends TypedDocument {
  readonly path: readonly PropertyKey[];
  /** Whether the text is JSON, in which a comma is never a decimal mark or thousands separator. */
  readonly isJson: boolean;
}

/**
 * @param value what `node` parses to
 * @returns a copy in which values that `schema` rejects are replaced by their only valid reading, if there is one
 */
export const withTypedValues = (schema: SchemaPart, value: unknown, node: unknown, document: TypedDocument): unknown =>
  convert([schema], value, node, { ...document, path: [], isJson: /^\s*\{\s*"/.test(document.text) });

function convert(schemas: readonly SchemaPart[], value: unknown, node: unknown, place: Place): unknown {
  // Check for commas inside numbers even if the schema allows any key, as in a meter's settings.
  if (isMap(node) && node.flow) checkFlowMap(node, place);
  const parts = schemas.flatMap((schema) => alternativesOf(schema, value));
  if (parts.length === 0 || value === null) return value;
  if (typeof value !== 'object') return convertScalar(parts, value, isScalar(node) ? node : undefined, place);
  const child = (key: PropertyKey, item: unknown, itemNode: unknown): unknown => {
    const path = [...place.path, key];
    return convert(childrenOf(parts, place.storedKey?.(path) ?? key), item, itemNode, { ...place, path });
  };
  if (Array.isArray(value)) {
    if (isSeq(node) && node.flow && !place.isJson) checkFlowList(node, parts, value, place);
    return value.map((item, i) => child(i, item, isSeq(node) ? node.items[i] : undefined));
  }
  if (Object.getPrototypeOf(value) !== Object.prototype) return value;
  const nodes = new Map(isMap(node) ? node.items.map((pair) => [String(pair.key), pair.value]) : []);
  return Object.fromEntries(Object.entries(value).map(([key, item]) => [key, child(key, item, nodes.get(key))]));
}

const BOOLEANS = new Map([
  ...['true', 'yes', 'y', 'on', '1'].map((word) => [word, true] as const),
  ...['false', 'no', 'n', 'off', '0'].map((word) => [word, false] as const),
]);

/** yes, no, on, off, true, false, 1 and 0 in any case. */
export const booleanOf = (typed: string): boolean | undefined => BOOLEANS.get(foldName(typed));

/** Keys whose values are names, such as that of a column named 2024. */
const NAME_KEY = /^(?:name|target|value|time|columns|include|exclude)$/;

function convertScalar(parts: readonly SchemaPart[], value: unknown, node: Scalar | undefined, place: Place): unknown {
  const written = node?.source ?? String(value);
  if (typeof value === 'number' && node !== undefined) checkThousandsPoint(parts, written, node, place);
  if (accepts(parts, value)) return value;
  const readings = [
    keywordOf(parts, value),
    booleanOf(written),
    place.path.some((key) => NAME_KEY.test(String(key))) ? written : undefined,
    typeof value === 'string' && place.path.at(-1) === 'currency' ? value.toUpperCase() : undefined,
  ];
  const reading = readings.find((each) => each !== undefined && accepts(parts, each));
  if (reading !== undefined) return reading;
  const numbers = parts.filter(
    ({ def }) => def.type === 'number' || def.values?.some((each) => typeof each === 'number'),
  );
  return typeof value === 'string' && numbers.length > 0 ? (numberOf(numbers, value, node, place) ?? value) : value;
}

const nameOf = ({ path }: Place): string => path.join('.');
const offsetOf = (node: Node | undefined): number => node?.range?.[0] ?? 0;

/** Keys in units so small that thousands are common and three decimals are not. Prices per kWh are not among them. */
const SMALL_UNIT = /(?:[a-z]W|[a-z]Wh|[a-z]M|Kg|GB|Ms|[gG](?:CO2e)?PerKWh|[mM]inutes|Theta|^parameters|^tokensPer\w+)$/;

const isCount = (parts: readonly SchemaPart[], place: Place): boolean =>
  parts.some((part) => part.isInt === true) || SMALL_UNIT.test(String(place.path.at(-1)));

/** Rejects a count written as 2.000, which YAML reads as 2 although the user probably meant 2000. */
function checkThousandsPoint(parts: readonly SchemaPart[], written: string, node: Scalar, place: Place): void {
  if (!/^[1-9]\d{0,2}\.\d{3}$/.test(written) || !isCount(parts, place)) return;
  const [small, large] = [Number(written), Number(written.replace('.', ''))];
  // A trailing zero suggests a thousands separator: a program would write the decimal 12.340 as 12.34.
  if (!accepts(parts, large) || (!written.endsWith('0') && accepts(parts, small))) return;
  place.refuse(
    offsetOf(node),
    `${nameOf(place)} is ${written}: in YAML the point is a decimal separator, not a thousands separator`,
    `Write ${large}${accepts(parts, small) ? `, or ${small} if you mean that` : ''}.`,
  );
}

/** The ending of a key, and the units that may follow its number, with their powers of ten. */
const UNITS: readonly (readonly [key: RegExp, exponents: Readonly<Record<string, number>>])[] = [
  [/[a-z]W$/, { W: 0, kW: 3, Wp: 0, kWp: 3 }],
  [/[a-z]Wh$/, { Wh: 0, kWh: 3 }],
  [/Deg$/, { '°': 0 }],
  [/Percent$/, { '%': 0 }],
];

function numberOf(
  parts: readonly SchemaPart[],
  typed: string,
  node: Scalar | undefined,
  place: Place,
): number | undefined {
  const [, digits, unit] =
    /^([+−-]?[\d.,'’_ ]{0,40}\d(?:[eE][+-]?\d+)?) ?(%|°|k?W[hp]?)?$/.exec(normalizeText(typed)) ?? [];
  const readings = numberReadings(digits?.replaceAll('_', ' '));
  if (readings === undefined) return undefined;
  const isShare = accepts(parts, 0.5) && !accepts(parts, 1.5);
  const units = UNITS.find(([key]) => key.test(String(place.path.at(-1))))?.[1] ?? (isShare ? { '%': -2 } : {});
  const exponent = unit === undefined ? 0 : units[unit];
  if (exponent === undefined) return undefined;
  const scaled = (value: number): number => (exponent === 0 ? value : Number((value * 10 ** exponent).toPrecision(15)));
  const all = [...new Set([readings['.'], readings[',']])].filter(Number.isFinite).map(scaled);
  const valid = all.filter((value) => accepts(parts, value));
  // An invalid number is returned too, so that the schema's message names the valid range.
  if (valid.length < 2) return valid[0] ?? all[0];
  const hasComma = digits!.includes(',');
  if (isCount(parts, place) ? hasComma && exponent === 0 : !hasComma) return scaled(readings['.']);
  return place.refuse(
    offsetOf(node),
    `${nameOf(place)} is ${typed}: the ${hasComma ? 'comma' : 'point'} can be a decimal or a thousands separator`,
    `Write ${valid[0]} or ${valid[1]}.`,
  );
}

/** The source of two numbers that only a comma separates. */
function joined(left: unknown, right: unknown, { text }: Place): string | undefined {
  if (!isScalar(left) || !isScalar(right) || !left.range || !right.range) return undefined;
  const written = text.slice(left.range[0], right.range[1]);
  return /^[+-]?[\d.]+,\d[\d.e%+-]*(?: ?k?W[hp]?|°)?$/.test(written) ? written : undefined;
}

/** How to write 48,5 or 1,024 without the comma. */
function withoutComma(written: string, isValid: (value: number) => boolean = Number.isFinite): string {
  const readings = numberReadings(written);
  const valid = [readings?.['.'], readings?.[',']].filter((value) => value !== undefined && isValid(value));
  return valid.length === 0 ? 'it with a decimal point and no comma' : valid.join(' or ');
}

/** Rejects a decimal comma in a flow map: YAML reads { latitudeDeg: 48,5 } as latitudeDeg 48 and a key 5. */
function checkFlowMap({ items }: YAMLMap, place: Place): void {
  for (const [i, { key, value }] of items.entries()) {
    const next = items[i + 1];
    const written = next?.value === null ? joined(value, next.key, place) : undefined;
    if (written !== undefined)
      place.refuse(
        offsetOf(value as Node),
        `${[...place.path, String(key)].join('.')} is ${written}: inside braces a comma is the separator of keys`,
        `Write ${withoutComma(written)}.`,
      );
  }
}

/** Rejects commas inside list numbers: YAML reads [1,024] as 1 and 24, and [0,9, 0,95] as four. [64,128] is fine. */
function checkFlowList(node: YAMLSeq, parts: readonly SchemaPart[], values: readonly unknown[], place: Place): void {
  const pairs = node.items.slice(1).map((right, i) => joined(node.items[i], right, place));
  const isSpacedElsewhere = pairs.includes(undefined);
  const elements = childrenOf(parts, 0).flatMap((element) => alternativesOf(element, 0));
  const isValid = (value: number): boolean => !Number.isNaN(value) && accepts(elements, value);
  for (const [i, written] of pairs.entries()) {
    const readings = numberReadings(written);
    if (written === undefined || readings === undefined) continue;
    const { '.': grouped, ',': decimal } = readings;
    const isPowerOfTwo = Number.isInteger(Math.log2(grouped));
    const isGrouped = isValid(grouped) && (grouped < (isSpacedElsewhere ? 10_000 : 4_000) || isPowerOfTwo);
    const isAlone = pairs[i - 1] === undefined && pairs[i + 1] === undefined;
    const isDecimal =
      !Number.isInteger(decimal) &&
      isValid(decimal) &&
      (!accepts(parts, values) || (isSpacedElsewhere && isAlone && values.every(Number.isInteger)));
    if (!/,0\d/.test(written) && !isGrouped && !isDecimal) continue;
    place.refuse(
      offsetOf(node.items[i] as Node),
      `${nameOf(place)} has ${written}: inside brackets a comma is the separator of items, so this is ${values[i]} and ${values[i + 1]}`,
      `For one number, write ${withoutComma(written, isValid)}. For two, write ${values[i]}, ${values[i + 1]} with a space.`,
    );
  }
}
