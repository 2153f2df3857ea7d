/**
 * Generates docs/reference/typescript.md from the TSDoc in src/index.ts and in the types that it exports.
 * Patterns suffice to find declarations, because the formatter fixes their indentation.
 *
 * Usage: node scripts/generate/write-api-reference.ts [--check]
 */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';

const SOURCE = path.resolve(import.meta.dirname, '../../src');
const OUTPUT = path.resolve(import.meta.dirname, '../../docs/reference/typescript.md');
const CLI_REFERENCE = readFileSync(path.resolve(import.meta.dirname, '../../docs/reference/cli.md'), 'utf8');
/** Exported types that the page links to, instead of listing their members. */
const LINKED = [
  'Codec',
  'CodecName',
  'ErrorCode',
  'Quantity',
  'RunRecord',
  'RunSummary',
  'HostedJob',
  'JobEvent',
  'JobQuote',
  'Sweep',
  'SweepTrial',
  'TenantAccount',
];

const COMMENT = String.raw`\/\*\*((?:(?!\*\/)[\s\S])*)\*\/\n`;
const DECLARATION = new RegExp(
  String.raw`^(?:${COMMENT})?export (?:async )?(function|interface|type) (\w+)([\s\S]*?)(?=\n\n(?:\/\*\*|export|\w)|\n$(?![\s\S]))`,
  'gm',
);
const MEMBER = new RegExp(String.raw`^(?:  ${COMMENT})?  (?:readonly )?(\w+\??)(?:: )?(.*);$`, 'gm');

interface Declaration {
  readonly kind: string;
  readonly name: string;
  readonly comment: string;
  /** The source text after the name. */
  readonly rest: string;
}

const read = (file: string): string => readFileSync(path.join(SOURCE, file), 'utf8');
const uncomment = (comment = ''): string => comment.replace(/^ *\* ?/gm, '').trim();
const oneLine = (text: string): string => text.replace(/\s+/g, ' ').trim();
const fenced = (code: string): string => `\`\`\`ts\n${code}\n\`\`\``;

const declarationsIn = (file: string): Declaration[] =>
  [...read(file).matchAll(DECLARATION)].map(([, comment, kind, name, rest]) => ({
    kind: kind!,
    name: name!,
    comment: uncomment(comment),
    rest: rest!,
  }));

/** The types that index.ts re-exports by name. */
const reexports = [...read('index.ts').matchAll(/^export (type )?\{([^}]*)\} from '\.\/(.*)';/gm)].flatMap(
  ([, allTypes, list, file]) =>
    [...list!.matchAll(/(type )?(\w+)(?: as (\w+))?/g)]
      .filter(([, isType]) => allTypes ?? isType)
      .map(([, , original, alias]) => ({ file: file!, original: original!, name: alias ?? original! })),
);
const withPublicNames = (code: string): string =>
  reexports.reduce(
    (text, { original, name }) => text.replace(new RegExp(`\\b${original}\\b`, 'g'), name),
    code.replaceAll('api.', '').replaceAll(' | undefined', ''),
  );

function functionSection({ name, comment, rest }: Declaration): string {
  const [, description, throws, example] = /^([\s\S]*?)@throws ([\s\S]*?)@example\n([\s\S]*)$/.exec(comment) ?? [];
  if (example === undefined) throw new Error(`The TSDoc of ${name} needs @throws and @example.`);
  const signature = withPublicNames(`function ${name}${rest.slice(0, rest.indexOf(' {\n'))}`);
  return [`### ${name}`, fenced(signature), description!.trim(), `Rejects with ${oneLine(throws!)}.`].join('\n\n');
}

/**
 * Whether the CLI reference describes this member of `<Command>Options`, as a flag of that command. Switches and
 * values with a unit keep their own description, because the command line spells them differently.
 */
function isFlagOf(command: string, [, text = '', key = '', type = '']: RegExpMatchArray): boolean {
  const section = CLI_REFERENCE.split(/^## /m).find((each) => each.startsWith(`${command}\n`)) ?? '';
  const flag = key.replace('?', '').replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`);
  const differs = /boolean|false/.test(type) || /bit\/s|seconds|\bms\b/i.test(text) || !key.endsWith('?');
  return !differs && new RegExp(`\`--${flag}[=\`]`).test(section);
}

/** A deprecated member with the name that its comment recommends. */
const replacement = ([, text, key]: RegExpMatchArray): string =>
  `\`${key!.replace('?', '')}\` (${text!.includes('bit/s') ? 'in bit/s; ' : ''}use ${/`\w+`/.exec(text!)![0]})`;

function typeSection({ kind, name, comment, rest }: Declaration): string {
  const head = [`### ${name}`, comment].filter((part) => part !== '');
  const members = kind === 'interface' ? [...rest.matchAll(MEMBER)] : [];
  if (members.length === 0) {
    // Types that are derived from a schema or from another type are described by their comment.
    const isDerived = /z\.input|WithEitherName<|Extract<|Exclude<|WorldOutcome/.test(rest);
    return [...head, ...(isDerived ? [] : [fenced(withPublicNames(`${kind} ${name}${rest}`))])].join('\n\n');
  }
  const base = /^ extends (.*) \{/.exec(rest)?.[1];
  const command = /^(\w+)Options$/.exec(name)?.[1]?.toLowerCase() ?? '';
  const deprecated = members.filter(([, text]) => text?.includes('@deprecated'));
  const flags = members.filter((member) => !deprecated.includes(member) && isFlagOf(command, member));
  const signature = ([, , key, type]: RegExpMatchArray): string => `\`${key}: ${oneLine(withPublicNames(type!))}\``;
  const list = [
    ...members
      .filter((member) => !flags.includes(member) && !deprecated.includes(member))
      .map((member) => `- ${signature(member)} ${oneLine(uncomment(member[1]))}`.trim()),
    ...(flags.length === 0 ? [] : [`- As the [flags](cli.md#${command}): ${flags.map(signature).join(', ')}`]),
    ...(deprecated.length === 0 ? [] : [`- Deprecated: ${deprecated.map(replacement).join(', ')}`]),
  ].join('\n');
  return [...head, ...(base === undefined ? [] : [`Extends \`${base}\`.`]), list].join('\n\n');
}

function reexported({ file, original, name }: (typeof reexports)[number]): Declaration {
  const found = declarationsIn(file).find((declaration) => declaration.name === original);
  if (found === undefined) throw new Error(`src/${file} does not declare ${original}.`);
  return { ...found, name };
}

const links = reexports.filter(({ name }) => LINKED.includes(name));
const page = `${[
  '# TypeScript API',
  '<!-- Generated by scripts/generate/write-api-reference.ts. Edit the TSDoc in src/index.ts and src/api/types.ts. -->',
  fenced("import { train, serve, join, simulate, plan, loadRunFile, connect, HelioError } from 'heliotrope';"),
  'A `HelioError` has a stable `code`, `what` went wrong, and a `remedy`. See the\n[introduction](../guides/embedding.md) and the [examples](../../examples/api/README.md).',
  '## Functions',
  ...declarationsIn('index.ts').map(functionSection),
  '## Types',
  ...declarationsIn('api/types.ts').map(typeSection),
  ...reexports.filter((each) => !links.includes(each)).map((each) => typeSection(reexported(each))),
  '### Other types',
  links.map(({ name, file }) => `- [\`${name}\`](../../src/${file})`).join('\n'),
].join('\n\n')}\n`;

if (!process.argv.includes('--check')) {
  mkdirSync(path.dirname(OUTPUT), { recursive: true });
  writeFileSync(OUTPUT, page);
} else if (!existsSync(OUTPUT) || readFileSync(OUTPUT, 'utf8') !== page) {
  console.error('docs/reference/typescript.md is out of date. Run `npm run generate`.');
  process.exitCode = 1;
}
