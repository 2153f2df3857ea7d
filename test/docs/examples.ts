/** Checks the examples of the docs against the real command tree and file schemas. Each function returns problems. */
import { spawnSync } from 'node:child_process';
import type { Command } from 'commander';
import { parseAllDocuments } from 'yaml';
import { z } from 'zod';
import { islandsSchema } from '../../src/api/plan/islands-file.ts';
import { homesSchema } from '../../src/api/simulate/homes/homes-file.ts';
import { worldSchema } from '../../src/api/simulate/world-file.ts';
import { buildProgram } from '../../src/cli/program.ts';
import { templateSchema } from '../../src/energy/meters/template/schema.ts';
import { siteSchema } from '../../src/energy/site/site-schema.ts';
import { runFileSchemaOf } from '../../src/exchange/protocol/run-file/run-file.ts';
import { pricesSchema } from '../../src/market/core/matching/pricing.ts';
import { type AliasScope, aliasesOf } from '../../src/util/aliases.ts';
import { type KeyNames, keyNamesOf, storedPath, withStoredNames } from '../../src/util/formats/key-names.ts';
import type { Block } from './markdown.ts';

const program = buildProgram(() => {});
const INVOCATION =
  /(?:(?:^|[;&|(]|\bnpx|\bsudo|\b[A-Z_]+=\S+) *heliotrope|npm run heliotrope --|npm run (quickstart)(?: --(?= ))?)(?= |$)(?=((?:'[^']*'|"[^"\n]*"|[^\n;&|)>#'"])*))/gm;

function invocationProblem(words: readonly string[], isComplete: boolean): string | undefined {
  const chain: Command[] = [program];
  let operands = 0;
  for (let i = 0; i < words.length && words[i] !== '--'; i++) {
    const word = words[i]!;
    const command = chain.at(-1)!;
    if (['--help', '-h', '--version', 'help', '…'].includes(word)) return undefined;
    if (word.startsWith('--')) {
      const [flag, inline] = word.split('=');
      const option = chain.flatMap(({ options }) => options).findLast(({ long }) => long === flag);
      if (option === undefined) return `unknown option ${flag}`;
      const takesNext = option.required || (option.optional && !words[i + 1]?.startsWith('-'));
      const value = inline ?? (takesNext ? words[++i] : undefined);
      if (!isComplete) continue;
      if (option.required && value === undefined) return `${flag} needs a value`;
      if (value !== undefined && option.argChoices?.includes(value) === false) return `${flag} cannot be ${value}`;
    } else if (command.commands.length > 0) {
      if (/^[A-Z]+$/.test(word)) return undefined;
      const next = command.commands.find((each) => each.name() === word);
      if (next === undefined) return `unknown command ${word}`;
      chain.push(next);
    } else operands++;
  }
  if (!isComplete) return undefined;
  const declared = chain.at(-1)!.registeredArguments;
  if (operands < declared.filter(({ required }) => required).length) return 'an argument is missing';
  return operands > declared.length && !declared.at(-1)?.variadic ? 'too many arguments' : undefined;
}

/** @param isComplete false for a mention in prose, which may omit arguments and values */
export function commandProblems(script: string, isComplete: boolean): string[] {
  return [...script.replaceAll('\\\n', ' ').matchAll(INVOCATION)].flatMap(([, alias, rest]) => {
    const words = [...(alias === undefined ? [] : [alias]), ...(rest!.match(/(?:'[^']*'|"[^"]*"|\S)+/g) ?? [])];
    const problem = invocationProblem(words, isComplete);
    return problem === undefined ? [] : [`heliotrope ${words.join(' ')}: ${problem}`];
  });
}

function shellProblems(script: string): string[] {
  const { status, stderr, error } = spawnSync('bash', ['-n'], { input: script, encoding: 'utf8' });
  const syntax = status === 0 ? [] : [error?.message ?? stderr];
  // A command that lost its backslash is valid syntax, but its options become the next command.
  const broken = script.match(/(?<![\\\n])\n\s*--\w.*/g) ?? [];
  return [
    ...syntax,
    ...broken.map((line) => `line starts with an option: ${line.trim()}`),
    ...commandProblems(script, true),
  ];
}

interface Format {
  readonly schema: z.ZodType;
  readonly names: KeyNames;
  /** Top-level keys, by their stored names. */
  readonly keys: readonly string[];
}

function formatOf(schema: z.ZodType, scope?: AliasScope): Format {
  const json = z.toJSONSchema(schema, { io: 'input', unrepresentable: 'any' });
  const keys = [json, ...(json.anyOf ?? json.oneOf ?? [])].flatMap(({ properties = {} }) => Object.keys(properties));
  return { schema, keys, names: keyNamesOf(scope === undefined ? [] : aliasesOf(scope)) };
}

/** Examples may name rules from plug-ins, so the run-file schema accepts any rule name. */
const FORMATS: readonly Format[] = [
  formatOf(runFileSchemaOf(), 'run file'),
  formatOf(siteSchema),
  formatOf(worldSchema, 'world file'),
  formatOf(homesSchema),
  formatOf(islandsSchema, 'islands file'),
  formatOf(templateSchema),
  formatOf(pricesSchema, 'price file'),
];

/** An excerpt may omit top-level keys. Everything that it shows must be valid. */
function schemaProblems({ schema, names }: Format, written: object): string[] {
  const document = withStoredNames(names, written, (old, standard) => {
    throw new Error(`An example sets both ${old.join('.')} and ${standard.join('.')}.`);
  }) as object;
  const issues = schema.safeParse(document).error?.issues ?? [];
  return issues
    .filter(({ path: [key] }) => key === undefined || Object.hasOwn(document, key))
    .map(({ path, message }) => `${path.join('.')}: ${message}`);
}

const SERVE_OPTIONS = program.commands
  .find((each) => each.name() === 'serve')!
  .options.map(({ long }) => long?.slice(2));

/**
 * A block must match one of Heliotrope's file formats, or hold options of `serve`. A block for another program starts
 * with a comment that names its file, such as `# prometheus.yml`, and shares no top-level key with our formats.
 */
function yamlProblems(text: string): string[] {
  return parseAllDocuments(text).flatMap((parsed) => {
    if (parsed.errors.length > 0) return parsed.errors.map(({ message }) => message);
    const document: object = parsed.toJS() ?? {};
    const keys = Object.keys(document);
    if (keys.every((key) => SERVE_OPTIONS.includes(key)) && keys.includes('port')) return [];
    const overlaps = FORMATS.map(
      (format) => keys.filter((key) => format.keys.includes(String(storedPath(format.names, [key])[0]))).length,
    );
    const best = Math.max(...overlaps);
    if (best === 0) return /^# \S+\.ya?ml\b/.test(text) ? [] : [`no file format has the keys ${keys.join(', ')}`];
    const results = FORMATS.filter((_, i) => overlaps[i] === best).map((format) => schemaProblems(format, document));
    return results.some((problems) => problems.length === 0) ? [] : results[0]!;
  });
}

function jsonProblems(text: string): string[] {
  try {
    JSON.parse(text);
    return [];
  } catch (error) {
    return [`${error}: ${text}`];
  }
}

export function blockProblems({ language, text }: Block): string[] {
  if (['sh', 'bash', 'shell'].includes(language)) return shellProblems(text);
  if (language === 'console')
    return shellProblems([...text.matchAll(/^\$ (.*)$/gm)].map(([, line]) => line).join('\n'));
  if (['yaml', 'yml'].includes(language)) return yamlProblems(text);
  if (language === 'json') return jsonProblems(text);
  return language === 'jsonl' ? text.trim().split('\n').flatMap(jsonProblems) : [];
}
