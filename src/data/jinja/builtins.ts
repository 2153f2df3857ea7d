/** Jinja's filters, tests and globals, and Python's methods, that the library lacks or computes differently. */
import {
  callable,
  flag,
  integer,
  isTrue,
  isUndefined,
  type Keywords,
  list,
  mapping,
  NONE,
  text,
  UNDEFINED,
  type Value,
  wrapped,
} from './library.ts';
import { areEqual, contains, dumps, itemsOf, printed, repr, strip } from './python-values.ts';

/** The arguments of a filter or method. */
export interface Call {
  readonly args: readonly Value[];
  readonly keywords: Keywords;
  filter(name: string, operand: Value, args: readonly Value[]): Value;
  test(name: string, operand: Value, args: readonly Value[]): boolean;
}

/** @returns undefined to leave the operand to the library */
type Builtin = (operand: Value, call: Call) => Value | undefined;

const tableOf = <T>(entries: Readonly<Record<string, T>>): ReadonlyMap<unknown, T> => new Map(Object.entries(entries));

/** An argument that is given by position or by name; undefined if it is omitted or None. */
function argument({ args, keywords }: Call, position: number, name: string): Value | undefined {
  const given = args[position] ?? keywords.get(name);
  return given?.type === 'NullValue' ? undefined : given;
}

/** The member at a path such as `function.name`. */
const attributeOf = (item: Value, path: Value | undefined): Value =>
  (path === undefined ? [] : printed(path).split('.')).reduce(
    ({ value }, key) => (value instanceof Map ? value.get(key) : Array.isArray(value) && value[+key]) || UNDEFINED,
    item,
  );

const ofText =
  (change: (operand: string, call: Call) => string): Builtin =>
  (operand, call) =>
    text(change(printed(operand), call));

const stripping = (ends: 'both' | 'left' | 'right'): Builtin =>
  ofText((operand, call) => strip(operand, ends, argument(call, 0, 'chars')?.value as string | undefined));

const capitalize = ofText((operand) => operand.toLowerCase().replace(/^./su, (first) => first.toUpperCase()));

const selecting =
  (keeps: boolean, byAttribute: boolean): Builtin =>
  (operand, call) => {
    const [test, ...args] = call.args.slice(byAttribute ? 1 : 0);
    const passes = (item: Value): boolean => {
      const value = attributeOf(item, byAttribute ? call.args[0] : undefined);
      return test === undefined ? isTrue(value) : call.test(printed(test), value, args);
    };
    return list(isTrue(operand) ? itemsOf(operand).filter((item) => passes(item) === keeps) : []);
  };

const length: Builtin = (operand) => integer(itemsOf(operand).length);

const withDefault: Builtin = (operand, call) =>
  isUndefined(operand) || (isTrue(argument(call, 1, 'boolean')) && !isTrue(operand))
    ? (call.args[0] ?? call.keywords.get('default_value') ?? text(''))
    : operand;

export const FILTERS = tableOf<Builtin>({
  string: ofText((operand) => operand),
  safe: ofText((operand) => operand),
  upper: ofText((operand) => operand.toUpperCase()),
  lower: ofText((operand) => operand.toLowerCase()),
  capitalize,
  trim: stripping('both'),
  replace: (operand, call) =>
    typeof operand.value === 'string' ? undefined : call.filter('replace', text(printed(operand)), call.args),
  length,
  count: length,
  default: withDefault,
  d: withDefault,
  list: (operand) => list(itemsOf(operand)),
  first: (operand) => itemsOf(operand)[0] ?? UNDEFINED,
  last: (operand) => itemsOf(operand).at(-1) ?? UNDEFINED,
  items: (operand) => (isUndefined(operand) ? list([]) : undefined),
  sort: (operand, call) =>
    Array.isArray(operand.value) || call.keywords.size > 0
      ? undefined
      : call.filter('sort', list(itemsOf(operand)), call.args),
  select: selecting(true, false),
  reject: selecting(false, false),
  selectattr: selecting(true, true),
  rejectattr: selecting(false, true),
  join: (operand, call) => {
    const parts = itemsOf(operand).map((item) => printed(attributeOf(item, argument(call, 1, 'attribute'))));
    return text(parts.join(printed(argument(call, 0, 'd') ?? UNDEFINED)));
  },
  map: (operand, { args: [name, ...args], keywords, filter }) =>
    list(
      (isTrue(operand) ? itemsOf(operand) : []).map((item) => {
        if (name !== undefined) return filter(printed(name), item, args);
        const value = attributeOf(item, keywords.get('attribute'));
        return isUndefined(value) ? (keywords.get('default') ?? value) : value;
      }),
    ),
  unique: (operand, call) => {
    const seen = new Set<unknown>();
    const isFirst = (item: Value): boolean => {
      const { value } = attributeOf(item, argument(call, 1, 'attribute'));
      const isFolded = typeof value === 'string' && !isTrue(argument(call, 0, 'case_sensitive'));
      return seen.size < seen.add(isFolded ? value.toLowerCase() : value).size;
    };
    return list(itemsOf(operand).filter(isFirst));
  },
  // `transformers` replaces Jinja's filter by `json.dumps`, with these parameters.
  tojson: (operand, call) => {
    const [indent, separators] = [argument(call, 1, 'indent')?.value, argument(call, 2, 'separators')];
    return text(
      dumps(operand, {
        ensureAscii: isTrue(argument(call, 0, 'ensure_ascii')),
        indent: typeof indent === 'number' ? ' '.repeat(indent) : (indent as string | undefined),
        separators: separators ? itemsOf(separators).map(printed) : [indent === undefined ? ', ' : ',', ': '],
        sortKeys: isTrue(argument(call, 3, 'sort_keys')),
      }),
    );
  },
});

/** Methods of strings. */
export const METHODS = tableOf<Builtin>({
  strip: stripping('both'),
  lstrip: stripping('left'),
  rstrip: stripping('right'),
  capitalize,
  join: ofText((separator, { args }) => itemsOf(args[0]!).map(printed).join(separator)),
});

/** `list.index` and `str.index`. */
export function indexIn(container: Value, item: Value): Value {
  const { value } = container;
  const index =
    typeof value === 'string'
      ? value.indexOf(printed(item))
      : itemsOf(container).findIndex((each) => areEqual(each, item));
  if (index === -1) throw new Error(`${printed(item)} is not in ${printed(container)}`);
  return integer(index);
}

type Test = (operand: Value, other: Value) => boolean;

const differ: Test = (a, b) => !areEqual(a, b);
const isIterable: Test = (operand) => isUndefined(operand) || /^(String|Array|Tuple|Object)Value$/.test(operand.type);

/** Tests with an argument, which the library cannot parse. */
export const BINARY_TESTS = tableOf<Test>({
  sameas: (a, b) => a.type === b.type && a.value === b.value,
  in: (item, container) => contains(container, item),
  divisibleby: (a, b) => Number(a.value) % Number(b.value) === 0,
  eq: areEqual,
  equalto: areEqual,
  '==': areEqual,
  ne: differ,
  '!=': differ,
});

export const TESTS = new Map([
  ...BINARY_TESTS,
  ...tableOf<Test>({
    iterable: isIterable,
    sequence: isIterable,
    number: ({ value }) => typeof value === 'number' || typeof value === 'boolean',
    float: ({ type }) => type === 'FloatValue',
  }),
]);

/** The limit of Jinja's sandbox. */
const MAX_RANGE = 100_000;

function range(...bounds: readonly number[]): readonly number[] {
  const [start = 0, stop = 0, step = 1] = bounds.length === 1 ? [0, ...bounds] : bounds;
  const length = Math.ceil((stop - start) / step);
  if (!(length <= MAX_RANGE)) throw new RangeError(`range() is limited to ${MAX_RANGE} numbers`);
  return Array.from({ length }, (_, i) => start + i * step);
}

/** Keyword arguments arrive as a last mapping. */
function dict(args: readonly Value[]): Value {
  const entryOf = (pair: Value): [string, Value] => {
    const [key, value, ...more] = itemsOf(pair);
    if (typeof key?.value === 'string' && value !== undefined && more.length === 0) return [key.value, value];
    throw new TypeError(`dict() takes pairs of a string and a value, not ${repr(pair)}`);
  };
  return mapping(
    new Map(args.flatMap((each) => (each.value instanceof Map ? [...each.value] : itemsOf(each).map(entryOf)))),
  );
}

export const GLOBALS = tableOf<Value>({
  true: flag(true),
  false: flag(false),
  none: NONE,
  True: flag(true),
  False: flag(false),
  None: NONE,
  range: wrapped(range),
  dict: callable(dict),
});
