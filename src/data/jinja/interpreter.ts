/**
 * Extends the interpreter of @huggingface/jinja to give the text that Python's Jinja gives. The library prints and
 * compares values as JavaScript does, and has other rules for scopes and loops.
 */
import { BINARY_TESTS, type Call, FILTERS, GLOBALS, indexIn, METHODS, TESTS } from './builtins.ts';
import {
  type Callable,
  callable,
  Environment,
  flag,
  Interpreter,
  integer,
  isTrue,
  list,
  mapping,
  NONE,
  type Node,
  parse,
  type Scope,
  type Token,
  text,
  tokenize,
  UNDEFINED,
  type Value,
  wrapped,
} from './library.ts';
import { areEqual, contains, itemsOf, printed, repr } from './python-values.ts';

/**
 * @param trimsBlocks sets Jinja's `trim_blocks` and `lstrip_blocks`
 * @throws Error if the template is invalid
 */
export function parseTemplate(source: string, trimsBlocks: boolean): Node {
  const options = { lstrip_blocks: trimsBlocks, trim_blocks: trimsBlocks };
  return parse(withTestsAsFilters(tokenize(source.replace(/\r\n?/g, '\n'), options)));
}

/** The names of the filters that stand for tests. No template can spell them. */
const TEST_FILTER = /^is (not )?(\w+)$/;

/** Rewrites `is sameas false` as a call of a filter, which has the same precedence in Jinja. */
function withTestsAsFilters(tokens: readonly Token[]): readonly Token[] {
  const wordAt = (i: number): string | undefined => (tokens[i]?.type === 'Identifier' ? tokens[i].value : undefined);
  const result: Token[] = [];
  for (let i = 0; i < tokens.length;) {
    const negation = wordAt(i + 1) === 'not' ? 'not ' : '';
    const begin = i + (negation === '' ? 2 : 3);
    if (wordAt(i) !== 'is' || !BINARY_TESTS.has(wordAt(begin - 1))) {
      result.push(tokens[i++]!);
      continue;
    }
    i = endOfOperand(tokens, begin);
    result.push({ type: 'Pipe', value: '|' }, { type: 'Identifier', value: `is ${negation}${wordAt(begin - 1)}` });
    result.push({ type: 'OpenParen', value: '(' }, ...tokens.slice(begin, i), { type: 'CloseParen', value: ')' });
  }
  return result;
}

/** The end of a literal, name or bracket, with the members and calls that follow it. */
function endOfOperand(tokens: readonly Token[], begin: number): number {
  let depth = 0;
  for (let i = begin; i < tokens.length; i++) {
    const [, side] = /^(Open|Close)(?:Paren|\w+Bracket)$/.exec(tokens[i]!.type) ?? [];
    if (side !== undefined) depth += side === 'Open' ? 1 : -1;
    const continues =
      tokens[i]!.type === 'Dot' || /^(Dot|OpenParen|OpenSquareBracket)$/.test(tokens[i + 1]?.type ?? '');
    if (depth <= 0 && !continues) return i + 1;
  }
  return tokens.length;
}

const SILENT_STATEMENTS = new Set(['Set', 'Macro', 'Comment']);
const OPERATORS = new Set(['==', '!=', '~', 'in', 'not in', '+', '*', '%']);

/** A node whose value is already known, for handing an operation back to the library. */
const known = (value: Value): Node => ({ type: 'Known', value }) as Node;

export class PythonInterpreter extends Interpreter {
  /** A `break` or `continue` on its way to its loop. The text before it is kept. */
  #jump: string | undefined;

  /** @param variables JSON values and functions */
  render(program: Node, variables: Readonly<Record<string, unknown>>): string {
    const scope = new Environment();
    for (const [name, value] of Object.entries(variables))
      if (name !== 'namespace') scope.variables.set(name, wrapped(value));
    return this.evaluate(program, scope).value as string;
  }

  override evaluate(node: Node | undefined, scope: Scope): Value {
    return (node && this.#evaluate(node, scope)) ?? super.evaluate(node, scope);
  }

  /** @returns undefined for what the library evaluates correctly */
  #evaluate(node: Node, scope: Scope): Value | undefined {
    switch (node.type) {
      case 'Known':
        return node.value as Value;
      case 'Identifier':
        return lookUp(node.value as string, scope);
      case 'Break':
      case 'Continue':
        this.#jump = node.type;
        return UNDEFINED;
      case 'For':
        return this.#loop(node, scope);
      case 'Macro':
        return this.#define(node, scope);
      case 'BinaryExpression':
        return OPERATORS.has(node.operator.value) ? this.#operate(node, scope) : undefined;
      case 'TestExpression':
        return flag(passes(node.test.value as string, this.evaluate(node.operand, scope), [], scope) !== node.negate);
      case 'CallExpression':
        return node.callee!.computed === false ? this.#callMethod(node, scope) : undefined;
      default:
        return undefined;
    }
  }

  /** Overrides the library's method of this name. */
  evaluateBlock(statements: readonly Node[], scope: Scope): Value {
    let result = '';
    for (const statement of statements) {
      const value = this.evaluate(statement, scope);
      if (!SILENT_STATEMENTS.has(statement.type)) result += this.print(value, statement);
      if (this.#jump !== undefined) break;
    }
    return text(result);
  }

  protected print(value: Value, _statement: Node): string {
    return printed(value);
  }

  override applyFilter(operand: Value, node: Node, scope: Scope): Value {
    const name = (node.callee ?? node).value as string;
    const [filter, test] = [FILTERS.get(name), TEST_FILTER.exec(name)];
    if (filter === undefined && test === null) return super.applyFilter(operand, node, scope);
    const call = this.#callOf(node, scope);
    if (test !== null) return flag(passes(test[2]!, operand, call.args, scope) === (test[1] === undefined));
    return filter!(operand, call) ?? super.applyFilter(operand, node, scope);
  }

  #callOf(node: Node, scope: Scope): Call {
    const [args, keywords] = this.evaluateArguments(node.args ?? [], scope);
    return {
      args,
      keywords,
      test: (name, operand, others) => passes(name, operand, others, scope),
      filter: (name, operand, others) => {
        const callee = { type: 'Identifier', value: name } as Node;
        const called =
          others.length === 0 ? callee : { ...node, type: 'CallExpression', callee, args: others.map(known) };
        return this.applyFilter(operand, called, scope);
      },
    };
  }

  #callMethod(node: Node, scope: Scope): Value {
    const callee = node.callee!;
    const [self, name] = [this.evaluate(callee.object, scope), callee.property!.value as string];
    const method = typeof self.value === 'string' ? METHODS.get(name) : undefined;
    if (method !== undefined) return method(self, this.#callOf(node, scope))!;
    if (METHODS.has(name) && !(self.value instanceof Map))
      throw new TypeError(`${repr(self)} is not text, so it has no method ${name}()`);
    if (name === 'index' && !(self.value instanceof Map)) return indexIn(self, this.evaluate(node.args![0], scope));
    // A method comes before a key of its name: the schema of an array has the key "items".
    const own = self.value instanceof Map ? self.builtins.get(name) : undefined;
    return super.evaluate({ ...node, callee: own ? known(own) : { ...callee, object: known(self) } }, scope);
  }

  #operate(node: Node, scope: Scope): Value {
    const [left, right] = [this.evaluate(node.left, scope), this.evaluate(node.right, scope)];
    const operator = node.operator.value;
    if (operator === '~') return text(printed(left) + printed(right));
    if (operator === '==' || operator === '!=') return flag(areEqual(left, right) === (operator === '=='));
    if (operator === 'in' || operator === 'not in') return flag(contains(right, left) === (operator === 'in'));
    const [a, b] = [left.value, right.value];
    // The library would join the text "[object Map]".
    const kinds = [typeof a, typeof b];
    if (operator === '+' && kinds.includes('string') && kinds.includes('object'))
      throw new TypeError('a string cannot be added to a list or a mapping');
    if (operator === '*' && typeof a === 'string' && typeof b === 'number') return text(a.repeat(Math.max(0, b)));
    // Python's remainder has the sign of the divisor.
    if (operator === '%' && left.type === 'IntegerValue' && right.type === 'IntegerValue' && b !== 0)
      return integer((a as number) - (b as number) * Math.floor((a as number) / (b as number)));
    return super.evaluate({ ...node, left: known(left), right: known(right) }, scope);
  }

  /** Each iteration has a scope of its own. */
  #loop({ loopvar, iterable, body, defaultBlock }: Node, outer: Scope): Value {
    const scopeOf = (item: Value): Scope => {
      const scope = new Environment(outer);
      if (loopvar.type === 'Identifier') scope.variables.set(loopvar.value as string, item);
      else super.evaluate({ type: 'Set', assignee: loopvar, value: known(list(itemsOf(item))) } as never, scope);
      return scope;
    };
    const items =
      iterable.type === 'SelectExpression'
        ? itemsOf(this.evaluate(iterable.lhs, outer)).filter((item) =>
            isTrue(this.evaluate(iterable.test, scopeOf(item))),
          )
        : itemsOf(this.evaluate(iterable, outer));
    if (items.length === 0) return this.evaluateBlock(defaultBlock, new Environment(outer));
    let result = '';
    for (const [i, item] of items.entries()) {
      const scope = scopeOf(item);
      scope.variables.set('loop', loopVariable(items, i));
      result += this.evaluateBlock(body, scope).value;
      const jump = this.#jump;
      this.#jump = undefined;
      if (jump === 'Break') break;
    }
    return text(result);
  }

  /** A macro sees the variables around its definition, not those around its call. */
  #define(node: Node, scope: Scope): Value {
    super.evaluate(node, scope);
    const name = node.name.value as string;
    const macro = scope.variables.get(name)!.value as Callable;
    const bound: Callable = (args, calling) => {
      const own = new Environment(scope);
      own.variables.set('caller', calling.variables.get('caller') ?? UNDEFINED);
      return macro(args, own);
    };
    scope.variables.set(name, callable(bound));
    return NONE;
  }
}

/** The library throws and catches an error for each undefined name, which is slow. */
function lookUp(name: string, innermost: Scope): Value {
  for (let scope: Scope | undefined = innermost; scope !== undefined; scope = scope.parent) {
    const value = scope.variables.get(name);
    if (value !== undefined) return value;
  }
  return GLOBALS.get(name) ?? UNDEFINED;
}

function passes(name: string, operand: Value, args: readonly Value[], scope: Scope): boolean {
  const test = TESTS.get(name) ?? scope.tests.get(name);
  if (test === undefined) throw new Error(`Unknown test: ${name}`);
  return test(operand, args[0] ?? UNDEFINED);
}

const loopVariable = (items: readonly Value[], i: number): Value =>
  mapping(
    new Map([
      ['index', integer(i + 1)],
      ['index0', integer(i)],
      ['revindex', integer(items.length - i)],
      ['revindex0', integer(items.length - i - 1)],
      ['first', flag(i === 0)],
      ['last', flag(i === items.length - 1)],
      ['length', integer(items.length)],
      ['previtem', items[i - 1] ?? UNDEFINED],
      ['nextitem', items[i + 1] ?? UNDEFINED],
    ]),
  );
