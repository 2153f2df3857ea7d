/** Describes the parameters of public TypeScript functions with the compiler's own checker, and compares two versions. */
import { existsSync } from 'node:fs';
import path from 'node:path';
import { type ParameterDeclaration, SyntaxKind } from 'typescript/ast';
import { createFileSystemLayer } from 'typescript/fs';
import {
  API,
  ModifierFlags,
  type Project,
  type Signature,
  SignatureKind,
  SymbolFlags,
  type Symbol as TsSymbol,
  type Type,
  TypeFlags,
} from 'typescript/sync';
import { ENTRY_POINTS } from './released-modules.ts';

export interface Parameter {
  /** `name`, `name?` if it is optional, or `...name`. A destructured parameter is `{}`. */
  readonly name: string;
  /** The JavaScript types that it accepts, such as `number|string`, or `any`. */
  readonly type: string;
  /** The keys of an option object, such as `port?` and `site.file`. */
  readonly keys?: readonly string[];
}

/** The overloads of each function, such as `src/index.ts#train`, constructor (`…#Class`) or method (`…#Class.method`). */
export type Signatures = Readonly<Record<string, readonly (readonly Parameter[])[]>>;

/** The levels of nested options and methods that are described in the documented entry points. Elsewhere it is one. */
const DOCUMENTED_DEPTH = 3;

interface Scope {
  readonly project: Project;
  readonly depth: number;
  /** Whether a release has recorded the keys of this parameter, whatever its name and type are now. */
  readonly hadKeys: (name: string, index: number) => boolean;
}

/**
 * @param root folder of a checkout whose dependencies are installed
 * @param modules the exported names to describe, by source file
 * @param earlier the snapshots with which the result will be compared
 */
export function signaturesOf(
  root: string,
  modules: ReadonlyMap<string, readonly string[]>,
  earlier: readonly Signatures[] = [],
): Signatures {
  const sources = [...modules].filter(([file]) => file.endsWith('.ts') && existsSync(path.join(root, file)));
  const hadKeys = (name: string, index: number): boolean =>
    earlier.some((each) => each[name]?.some((parameters) => parameters[index]?.keys !== undefined));
  // The checkout's own project leaves out the browser code, and includes the benchmarks.
  const config = path.join(root, 'tsconfig.arguments.json');
  const content = JSON.stringify({ extends: './tsconfig.json', files: sources.map(([file]) => file), include: [] });
  const api = new API({ cwd: root });
  try {
    const fileSystem = createFileSystemLayer([[config, content]]);
    const project = api.createSnapshot({ openProjects: [config], fileSystem }).getConfiguredProject(config)!;
    return Object.fromEntries(
      sources.flatMap(([file, names]) => {
        const depth = Object.values(ENTRY_POINTS).includes(file) ? DOCUMENTED_DEPTH : 1;
        return [...inModule({ project, depth, hadKeys }, root, file, names)];
      }),
    );
  } finally {
    api.close();
  }
}

type Entry = readonly [name: string, overloads: Signatures[string]];

function* inModule(scope: Scope, root: string, file: string, names: readonly string[]): Iterable<Entry> {
  const { checker, program } = scope.project;
  const module = checker.getSymbolAtLocation(program.getSourceFile(path.join(root, file))!);
  if (module === undefined) return;
  for (const exported of checker.getExportsOfModule(module).filter(({ name }) => names.includes(name))) {
    const symbol = exported.flags & SymbolFlags.Alias ? checker.getAliasedSymbol(exported) : exported;
    const name = `${file}#${exported.name}`;
    if (symbol.flags & (SymbolFlags.Function | SymbolFlags.Class | SymbolFlags.Variable)) {
      const type = checker.getTypeOfSymbol(symbol)!;
      yield* callable(scope, name, type);
      if (symbol.flags & SymbolFlags.Class) yield* methods(scope, name, type, 1);
    }
    const isDocumentedType = scope.depth > 1 && symbol.flags & (SymbolFlags.Interface | SymbolFlags.TypeAlias);
    if (symbol.flags & SymbolFlags.Class || isDocumentedType)
      yield* methods(scope, name, checker.getDeclaredTypeOfSymbol(symbol)!, scope.depth);
  }
}

function* callable(scope: Scope, name: string, type: Type): Iterable<Entry> {
  if (!(type.isObjectType() || type.isIntersectionType())) return;
  const overloads = [SignatureKind.Call, SignatureKind.Construct]
    .flatMap((kind) => scope.project.checker.getSignaturesOfType(type, kind))
    .filter(({ declaration }) => !isHidden(declaration?.resolve()));
  if (overloads.length > 0) yield [name, overloads.map((signature) => parametersOf(scope, name, signature))];
}

function* methods(scope: Scope, owner: string, type: Type, levels: number): Iterable<Entry> {
  const { project } = scope;
  if (levels === 0 || !(type.isObjectType() || type.isIntersectionType()) || kindOf(project, type) === 'array') return;
  for (const member of ownProperties(project, type)) {
    const memberType = project.checker.getNonNullableType(project.checker.getTypeOfSymbol(member)!)!;
    yield* callable(scope, `${owner}.${member.name}`, memberType);
    yield* methods(scope, `${owner}.${member.name}`, memberType, levels - 1);
  }
}

const isHidden = (node: object | undefined): boolean =>
  node !== undefined && (Reflect.get(node, 'modifierFlags') & ModifierFlags.NonPublicAccessibilityModifier) !== 0;

const isStandard = ({ declarations }: TsSymbol): boolean =>
  declarations.some((each) => /\/lib\.[\w.]+\.d\.ts$|\/@types\//.test(each.path));

/** An interface such as `AbortSignal`. It inherits members from mapped types, which have no declaration. */
function isStandardInterface(type: Type): boolean {
  const symbol = type.getSymbol();
  return symbol !== undefined && (symbol.flags & SymbolFlags.Interface) !== 0 && isStandard(symbol);
}

/** The public properties with ordinary names, apart from those that the standard library or Node declares. */
const ownProperties = ({ checker }: Project, type: Type): readonly TsSymbol[] =>
  (isStandardInterface(type) ? [] : checker.getPropertiesOfType(type))
    .filter(({ name }) => !/^(?:__[#@]|#|prototype$)/.test(name))
    .filter((symbol) => !isStandard(symbol))
    .filter(({ valueDeclaration }) => !isHidden(valueDeclaration?.resolve()));

function parametersOf({ project, depth, hadKeys }: Scope, owner: string, signature: Signature): readonly Parameter[] {
  const symbols = signature.getParameters();
  const nodes = symbols.map(({ valueDeclaration }) => valueDeclaration?.resolve() as ParameterDeclaration | undefined);
  const isRest = (index: number): boolean => signature.hasRestParameter && index === symbols.length - 1;
  const lastRequired = nodes.findLastIndex((node, i) => !isRest(i) && !node?.questionToken && !node?.initializer);
  return symbols.map((symbol, index) => {
    const declared = project.checker.getTypeOfSymbol(symbol)!;
    const members = membersOf(project, declared);
    const kinds = new Set(members.map((member) => kindOf(project, member)));
    const label = /^__\d+$/.test(symbol.name) ? '{}' : symbol.name;
    const name = isRest(index) ? `...${label}` : index > lastRequired ? `${label}?` : label;
    const isOptions = depth > 1 || hadKeys(owner, index) || isOptionObject(label, nodes[index], members);
    const keys = isOptions ? [...keysOf(project, declared, depth)].sort() : [];
    return { name, type: kinds.has('any') ? 'any' : [...kinds].sort().join('|'), ...(keys.length > 0 && { keys }) };
  });
}

/** Whether callers write the object themselves. Other objects, such as a run's state, come from other functions. */
const isOptionObject = (name: string, node: ParameterDeclaration | undefined, types: readonly Type[]): boolean =>
  /options$/i.test(name) ||
  node?.type?.kind === SyntaxKind.TypeLiteral ||
  types.some((type) => /Options$/.test((type.getAliasSymbol() ?? type.getSymbol())?.name ?? ''));

/** The alternatives of a union, without `undefined` and `null`. A type parameter stands for its constraint. */
function membersOf({ checker }: Project, type: Type): readonly Type[] {
  const known = type.flags & TypeFlags.Instantiable ? (checker.getBaseConstraintOfType(type) ?? type) : type;
  return (known.isUnionType() ? known.getTypes() : [known]).filter(({ flags }) => !(flags & TypeFlags.Nullable));
}

/** Each request to the compiler is a round trip to its process, and most parameters share their types. */
const KINDS = new WeakMap<Type, string>();

function kindOf(project: Project, type: Type): string {
  if (!KINDS.has(type)) KINDS.set(type, findKind(project, type));
  return KINDS.get(type)!;
}

function findKind(project: Project, type: Type): string {
  if (type.flags & TypeFlags.StringLike) return 'string';
  if (type.flags & TypeFlags.NumberLike) return 'number';
  if (type.flags & TypeFlags.BigIntLike) return 'bigint';
  if (type.flags & TypeFlags.BooleanLike) return 'boolean';
  if (type.isIntersectionType()) return kindOf(project, type.getTypes()[0]!);
  if (!(type.flags & (TypeFlags.Object | TypeFlags.NonPrimitive))) return 'any';
  if (project.checker.getSignaturesOfType(type, SignatureKind.Call).length > 0) return 'function';
  return project.checker.isArrayLikeType(type) ? 'array' : 'object';
}

/** A key of a union is required if every alternative requires it. An array has the keys of its elements. */
function* keysOf(project: Project, type: Type, depth: number): Iterable<string> {
  if (depth === 0) return;
  const { checker } = project;
  const objects = membersOf(project, type)
    .flatMap((each) =>
      each.isTypeReference() && checker.isArrayType(each)
        ? membersOf(project, checker.getTypeArguments(each)[0]!)
        : [each],
    )
    .filter((each) => kindOf(project, each) === 'object');
  const properties = objects.flatMap((each) => ownProperties(project, each));
  for (const [name, same] of Map.groupBy(properties, (property) => property.name)) {
    const isRequired = same.length === objects.length && same.every(({ flags }) => !(flags & SymbolFlags.Optional));
    yield isRequired ? name : `${name}?`;
    const below = same.map((each) => [...keysOf(project, checker.getTypeOfSymbol(each)!, depth - 1)]);
    const inAll = (key: string): string => (below.every((keys) => keys.includes(key)) ? key : `${bare(key)}?`);
    for (const key of new Set(below.flat().map(inAll))) yield `${name}.${key}`;
  }
}

const bare = (name: string): string => name.replace(/^\.\.\.|\?$/g, '');
const isRequired = (name: string): boolean => bare(name) === name;

/** Every way in which a call that `released` accepts fails with `current`, one line each. */
export function brokenCalls(released: Signatures, current: Signatures): readonly string[] {
  return Object.entries(released).flatMap(([name, overloads]) => {
    if (!Object.hasOwn(current, name)) return [`${name} can no longer be called`];
    return overloads.flatMap((before) => {
      const [closest] = current[name]!.map((now) => breaksOf(before, now)).toSorted((a, b) => a.length - b.length);
      return closest!.map((why) => `${name}: ${why}`);
    });
  });
}

/** Arguments are positional, so a parameter may be renamed, unless its name shows that it has moved. */
function breaksOf(released: readonly Parameter[], current: readonly Parameter[]): readonly string[] {
  const changed = released.flatMap((before, index) => {
    const [name, now] = [bare(before.name), current[index]];
    if (now === undefined) return current.at(-1)?.name.startsWith('...') ? [] : [`${name} was removed`];
    const movedTo = current.findIndex((each) => bare(each.name) === name);
    if (name !== '{}' && movedTo >= 0 && movedTo !== index) return [`${name} is no longer argument ${index + 1}`];
    if (now.name.startsWith('...') && !before.name.startsWith('...')) return [];
    if (now.type !== 'any' && !before.type.split('|').every((kind) => now.type.split('|').includes(kind)))
      return [`${name} takes ${now.type} in place of ${before.type}`];
    return before.keys === undefined ? [] : brokenKeys(before.keys, now.keys ?? []).map((why) => `${name}.${why}`);
  });
  const required = current.filter(({ name }, i) => isRequired(name) && !isRequired(released[i]?.name ?? '?'));
  return [...changed, ...required.map(({ name }) => `${name} is now required`)];
}

function brokenKeys(released: readonly string[], current: readonly string[]): readonly string[] {
  const [before, now] = [new Set(released.map(bare)), new Set(current.map(bare))];
  // A new option may have required keys of its own.
  const isInReleasedObject = (key: string): boolean => !key.includes('.') || before.has(key.replace(/\.[^.]*$/, ''));
  const required = current.filter((key) => isRequired(key) && !released.includes(key) && isInReleasedObject(key));
  return [
    ...[...before].filter((key) => !now.has(key)).map((key) => `${key} was removed`),
    ...required.map((key) => `${key} is now required`),
  ];
}
