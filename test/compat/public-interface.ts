import { globSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import type { Command } from 'commander';

/**
 * Lists the public interface of a checkout, so that a released commit can be compared with today's code.
 */

/** Names by their owner, such as `{ "command: join": ["--name", "--site"] }`. */
export type PublicInterface = Readonly<Record<string, readonly string[]>>;

type Group = readonly [owner: string, names: Iterable<string>];

/**
 * @param root folder of a checkout whose dependencies are installed
 */
export async function publicInterfaceOf(root: string): Promise<PublicInterface> {
  const load = (file: string) => import(pathToFileURL(path.join(root, file)).href);
  const groups: Group[] = [
    ...commands(
      (await load('src/cli/program.ts')).buildProgram(() => {}),
      'heliotrope',
    ),
    ...routes('coordinator', (await load('src/coordinator/api/http.ts')).coordinatorApi(stub)),
    ...routes('host', (await load('src/host/api/api.ts')).hostApi(hostOptions).app),
    ['metrics', metricNames(root)],
    ['error codes', Object.keys((await load('src/util/errors.ts')).ERROR_CODES)],
    ['meter templates', files(root, 'data/meters/*.yaml').map((file) => path.basename(file, '.yaml'))],
    ...files(root, 'schema/*.schema.json').map((file): Group => {
      const schema = JSON.parse(read(root, file));
      return [`keys: ${file}`, keysOf(schema, schema)];
    }),
    ...ENTRY_POINTS.map((file): Group => [`module: ${file}`, exportedNames(path.join(root, file))]),
    ...pythonModules(root).filter(([owner]) => PYTHON_MODULES.includes(owner)),
  ];
  return Object.fromEntries(groups.map(([owner, names]) => [owner, [...new Set(names)].sort()]));
}

/** Everything that `released` has and `current` lacks, one line each. */
export function removedFrom(released: PublicInterface, current: PublicInterface): readonly string[] {
  const owners = new Map(Object.entries(current));
  return Object.entries(released).flatMap(([owner, names]) => {
    const now = owners.get(owner);
    return now === undefined ? [owner] : names.filter((name) => !now.includes(name)).map((name) => `${owner}: ${name}`);
  });
}

const files = (root: string, pattern: string): readonly string[] =>
  globSync(pattern, { cwd: root })
    .map((file) => file.replaceAll(path.sep, '/'))
    .sort();
const read = (root: string, file: string): string => readFileSync(path.join(root, file), 'utf8');
const captures = (text: string, pattern: RegExp): string[] => [...text.matchAll(pattern)].map((match) => match[1]!);

/** Stands for any option of an HTTP app. The apps are only built and asked for their routes. */
const stub: object = new Proxy(() => {}, { get: (_, key) => (key === 'then' ? undefined : stub), apply: () => stub });
const hostOptions = new Proxy({}, { get: (_, key) => (key === 'pages' ? 'no-pages' : stub) });

function* commands(command: Command, name: string): Iterable<Group> {
  const flags = command.options.flatMap(({ long, short, argChoices = [] }) =>
    [long, short]
      .filter((flag) => flag !== undefined)
      .flatMap((flag) => [flag, ...argChoices.map((choice) => `${flag}=${choice}`)]),
  );
  yield [`command: ${name}`, [...flags, ...command.registeredArguments.map((_, index) => `argument ${index + 1}`)]];
  for (const child of command.commands)
    for (const each of [child.name(), ...child.aliases()]) yield* commands(child, `${name} ${each}`);
}

interface Schema {
  readonly $ref?: string;
  readonly properties?: Readonly<Record<string, Schema>>;
  readonly additionalProperties?: Schema | boolean;
  readonly items?: Schema;
  readonly anyOf?: readonly Schema[];
  readonly oneOf?: readonly Schema[];
  readonly allOf?: readonly Schema[];
  readonly enum?: readonly unknown[];
  readonly const?: unknown;
}

/** Key paths of a JSON Schema (`outer.codec`) and their fixed values (`outer.codec=q4`). Lists add no path segment. */
function* keysOf(schema: Schema, document: object, at = '', refs: readonly string[] = []): Iterable<string> {
  const { $ref } = schema;
  if ($ref !== undefined && !refs.includes($ref)) {
    const steps = $ref.split('/').slice(1);
    const target = steps.reduce((node, step) => Reflect.get(node, step), document);
    yield* keysOf(target, document, at, [...refs, $ref]);
  }
  for (const value of schema.enum ?? [schema.const]) if (typeof value === 'string') yield `${at}=${value}`;
  const children = Object.entries(schema.properties ?? {});
  if (typeof schema.additionalProperties === 'object') children.push(['*', schema.additionalProperties]);
  for (const [key, child] of children) {
    const below = at === '' ? key : `${at}.${key}`;
    yield below;
    yield* keysOf(child, document, below, refs);
  }
  for (const same of [schema.items ?? [], schema.anyOf ?? [], schema.oneOf ?? [], schema.allOf ?? []].flat())
    yield* keysOf(same, document, at, refs);
}

interface Body {
  readonly content?: { readonly 'application/json'?: { readonly schema: Schema } };
}
interface Operation {
  readonly parameters?: readonly { readonly name: string; readonly in: string }[];
  readonly requestBody?: Body;
  readonly responses: Readonly<Record<string, Body>>;
}
interface OpenApiApp {
  getOpenAPI31Document(about: object): { readonly paths: Record<string, Record<string, Operation>> };
}

/** Each route with its parameters and the JSON fields of its request and of its successful responses. */
function* routes(server: string, app: OpenApiApp): Iterable<Group> {
  const document = app.getOpenAPI31Document({ openapi: '3.1.0', info: { title: server, version: '0' } });
  const fields = (body: Body | undefined, at: string): string[] => [
    ...keysOf(body?.content?.['application/json']?.schema ?? {}, document, at),
  ];
  for (const [route, methods] of Object.entries(document.paths))
    for (const [method, { parameters = [], requestBody, responses }] of Object.entries(methods))
      yield [
        `${server} route: ${method.toUpperCase()} ${route}`,
        [
          ...parameters.map((parameter) => `${parameter.in}.${parameter.name}`),
          ...fields(requestBody, 'body'),
          ...Object.entries(responses).flatMap(([status, body]) => (status < '300' ? fields(body, status) : [])),
        ],
      ];
}

/** `heliotrope_string` is a function in chat templates. */
const metricNames = (root: string): readonly string[] =>
  files(root, 'src/**/*.ts').flatMap((file) => captures(read(root, file), /'(heliotrope_(?!string')[a-z_]+)'/g));

const ENTRY_POINTS = ['src/index.ts', 'src/energy/sun/index.ts'];

const DECLARED = /^export (?:declare |abstract |async )*(?:function\*?|class|interface|type|const|let) ([\w$]+)/gm;
const LISTED = /^export (?:type |const )?[{[]([^}\]]*)[}\]]/gm;

/** Exported values and types. Patterns suffice because the formatter starts every export on a new line. */
function exportedNames(file: string): readonly string[] {
  const text = readFileSync(file, 'utf8').replace(/^\s*\/\*[\s\S]*?\*\/|^\s*\/\/.*/gm, '');
  return [
    ...captures(text, DECLARED),
    ...captures(text, LISTED).flatMap((list) => captures(list, /([\w$]+)\s*(?:,|$)/g)),
    ...captures(text, /^export (?:type )?\* as ([\w$]+)/gm),
    ...captures(text, /^export (?:type )?\* from '(\.[^']+)'/gm).flatMap((from) =>
      exportedNames(path.resolve(path.dirname(file), from)),
    ),
  ];
}

/** Modules whose classes users call directly: their methods are listed too. */
const PYTHON_ENTRY_POINTS = ['heliotrope.hf', 'heliotrope.lightning', 'heliotrope.torch.island'];

const PYTHON_MODULES = ['heliotrope', 'heliotrope.cli', ...PYTHON_ENTRY_POINTS].map((name) => `python: ${name}`);

/** Top-level names without a leading underscore, names in `__all__`, and command-line flags. */
function pythonModules(root: string): readonly Group[] {
  return files(root, 'python/src/**/*.py').map((file): Group => {
    const text = read(root, file).replace(/"""[\s\S]*?"""/g, '');
    const name = file.replace(/^python\/src\/|(?:\/__init__)?\.py$/g, '').replaceAll('/', '.');
    const names = [
      ...captures(text, /^(?:async def|def|class) ([A-Za-z]\w*)/gm),
      ...captures(text, /^([A-Za-z]\w*)(?:: [^=\n]+)? = /gm),
      ...captures(text, /^__all__ = \[([^\]]*)\]/gm).flatMap((list) => captures(list, /"(\w+)"/g)),
      ...captures(text, /add_argument\(\s*"(--[\w-]+)"/g),
      ...(PYTHON_ENTRY_POINTS.includes(name) ? captures(text, /^ {4}def ([A-Za-z]\w*)\(\s*self/gm) : []),
    ];
    return [`python: ${name}`, names];
  });
}
