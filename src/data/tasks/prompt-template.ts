/** Jinja as lm-eval configures it: whitespace is kept, and an undefined name is an error. */

import { PythonInterpreter, parseTemplate } from '../jinja/interpreter.ts';
import { isUndefined, type Node, type Scope, type Value } from '../jinja/library.ts';

const nameOf = ({ object, property, value, computed }: Node): string =>
  object === undefined
    ? String(value ?? '…')
    : nameOf(object) + (computed === true ? `[${nameOf(property!)}]` : `.${nameOf(property!)}`);

class StrictInterpreter extends PythonInterpreter {
  /** Operands of `is defined` and `| default`. */
  readonly #mayBeUndefined = new Set<Node | undefined>();

  override evaluate(node: Node | undefined, scope: Scope): Value {
    if (node === undefined) return super.evaluate(node, scope);
    const { type, filter } = node;
    if (type === 'TestExpression' || (filter?.callee ?? filter)?.value === 'default')
      this.#mayBeUndefined.add(node.operand);
    const result = super.evaluate(node, scope);
    const isName = type === 'Identifier' || type === 'MemberExpression';
    if (isName && isUndefined(result) && !this.#mayBeUndefined.has(node))
      throw new Error(`${nameOf(node)} is undefined`);
    return result;
  }

  protected override print(value: Value, statement: Node): string {
    if (value.type === 'FunctionValue') throw new Error(`${nameOf(statement)} is a method, not a field`);
    return super.print(value, statement);
  }
}

/** @throws Error if the template is invalid; the returned function throws if it cannot be applied to the fields */
export function promptTemplate(source: string): (fields: Readonly<Record<string, unknown>>) => string {
  // The library drops one trailing newline, which lm-eval keeps.
  const program = parseTemplate(`${source}\n`, false);
  return (fields) => new StrictInterpreter().render(program, fields);
}
