/** The parts of @huggingface/jinja that this folder builds on. The package exports neither their types nor its values. */
import * as jinja from '@huggingface/jinja';
import { plainKey, spellingOf } from '../../util/formats/exact-json.ts';

export interface Token {
  readonly type: string;
  readonly value: string;
}

/** A node of the syntax tree. Which members it has depends on its `type`. */
export interface Node {
  readonly type: string;
  readonly value?: unknown;
  readonly operand: Node;
  readonly operator: Token;
  readonly left: Node;
  readonly right: Node;
  readonly filter?: Node;
  readonly test: Node;
  readonly negate?: boolean;
  readonly callee?: Node;
  readonly args?: readonly Node[];
  readonly name: Node;
  readonly object?: Node;
  readonly property?: Node;
  readonly computed?: boolean;
  readonly loopvar: Node;
  readonly iterable: Node;
  readonly lhs: Node;
  readonly body: readonly Node[];
  readonly defaultBlock: readonly Node[];
}

export interface Value {
  readonly type: string;
  readonly value: unknown;
  readonly builtins: ReadonlyMap<string, Value>;
  /** The digits of an integer that `value` only approximates. */
  readonly digits?: string;
  __bool__(): Value;
}

export type Keywords = ReadonlyMap<string, Value>;
export type Callable = (args: readonly Value[], scope: Scope) => Value;

export interface Scope {
  readonly parent: Scope | undefined;
  readonly variables: Map<string, Value>;
  readonly tests: ReadonlyMap<string, (...values: readonly Value[]) => boolean>;
  set(name: string, value: unknown): Value;
}

declare class LibraryInterpreter {
  evaluate(node: Node | undefined, scope: Scope): Value;
  evaluateArguments(args: readonly Node[], scope: Scope): [readonly Value[], Keywords];
  applyFilter(operand: Value, filter: Node, scope: Scope): Value;
}

export const { Environment, Interpreter, parse, tokenize } = jinja as unknown as {
  Environment: new (parent?: Scope) => Scope;
  Interpreter: typeof LibraryInterpreter;
  parse(tokens: readonly Token[]): Node;
  tokenize(source: string, options?: { lstrip_blocks: boolean; trim_blocks: boolean }): readonly Token[];
};

function makerOf<T>(example: unknown): (value: T) => Value {
  const Class = new Environment().set('example', example).constructor as new (value: T) => Value;
  return (value) => new Class(value);
}

export const text = makerOf<string>('');
export const integer = makerOf<number>(0);
export const float = makerOf<number>(0.5);
export const flag = makerOf<boolean>(true);
export const list = makerOf<readonly Value[]>([]);
export const mapping = makerOf<Keywords>({});
export const callable = makerOf<Callable>(() => {});
export const NONE = makerOf<null>(null)(null);
export const UNDEFINED = makerOf<undefined>(undefined)(undefined);

export const isUndefined = ({ type }: Value): boolean => type === 'UndefinedValue';
export const isTrue = (value: Value | undefined): boolean => value?.__bool__().value === true;

/** A JSON value, which may have the marks of `formats/exact-json.ts`, as a value of a template. */
export function wrapped(value: unknown): Value {
  const spelling = spellingOf(value);
  if (spelling !== undefined)
    return /[.e]/.test(spelling)
      ? float(Number(spelling))
      : Object.assign(integer(Number(spelling)), { digits: spelling });
  switch (typeof value) {
    case 'string':
      return text(value);
    case 'number':
      return Number.isInteger(value) ? integer(value) : float(value);
    case 'bigint':
      return Object.assign(integer(Number(value)), { digits: String(value) });
    case 'boolean':
      return flag(value);
    case 'undefined':
      return UNDEFINED;
    case 'function':
      return callable((args) => wrapped(value(...args.map((each) => each.value)) ?? null));
    default:
      if (value === null) return NONE;
      if (Array.isArray(value)) return list(value.map(wrapped));
      return mapping(new Map(Object.entries(value as object).map(([key, each]) => [plainKey(key), wrapped(each)])));
  }
}
