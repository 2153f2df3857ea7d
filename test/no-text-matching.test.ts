import { globSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { parseAst } from 'rolldown/parseAst';
import { describe, expect, it } from 'vitest';
import { PRINTED } from '../bench/common/printed-phrases.ts';

/** Code tells errors and notices apart by codes, fields and classes, so that any message can be reworded. */
const ROOT = path.resolve(import.meta.dirname, '..');
const read = (file: string): string => readFileSync(path.join(ROOT, file), 'utf8');
const filesOf = (...patterns: string[]): string[] =>
  globSync(patterns, { cwd: ROOT }).map((file) => file.replaceAll('\\', '/'));

/** The files that may match text, and why. */
const BOUNDARIES: Readonly<Record<string, string>> = {
  'src/util/formats/zod-messages.ts': 'reads the messages of Zod',
  'src/exchange/protocol/released-sentences.ts': 'reads what released peers send without a code',
  'src/host/community/tenant-errors.ts': 'withholds advice that names a tool which tenants lack',
  'src/api/launch/local/printed-errors.ts': 'reads the codes that an island of any release prints',
  'python/src/heliotrope/builtin/devices.py': 'reads the allocation errors of PyTorch and CUDA',
};

/** The names that hold an error's or a notice's text. `reason` and `error` alone are often codes and objects. */
const EXPLANATION =
  /(?:^|[.(])(?:message|what|remedy|notice|sentence|warning|problem|why|detail|stderr)[)!]*$|^String\((?:error|cause)\)$|^`\$\{(?:error|cause)\}`$/;
const MATCHING = new Set(['includes', 'startsWith', 'endsWith', 'indexOf', 'search', 'match', 'matchAll']);
const REWRITING = new Set(['replace', 'replaceAll', 'split']);

// biome-ignore lint/suspicious/noExplicitAny: the walk visits every kind of syntax node
type Node = any;

/** The expressions that look for words in an explanation. Punctuation, and values that the caller supplied, are fine. */
function textMatches(source: string): string[] {
  const textOf = (node: Node): string => source.slice(node.start, node.end);
  const literalOf = (node: Node): string | undefined =>
    node.regex?.pattern.replace(/\\p\{\w+\}|\\.|\[[^\]]*\]/g, '.') ??
    (typeof node.value === 'string' ? node.value : node.quasis?.map((part: Node) => part.value.raw).join('.'));
  const hasWord = (node: Node): boolean => /[A-Za-z]{3}/.test(literalOf(node) ?? '');
  const isConstant = (node: Node): boolean => /^[A-Z][A-Z_]+$/.test(textOf(node));
  /** Also after `.trim()`, `.toLowerCase()` and the like. */
  const isExplanation = (node: Node): boolean =>
    EXPLANATION.test(textOf(node)) ||
    (node.type === 'CallExpression' && node.callee.type === 'MemberExpression' && isExplanation(node.callee.object));
  const isTextMatch = (node: Node): boolean => {
    if (node.type === 'BinaryExpression')
      return /^[!=]==$/.test(node.operator) && isExplanation(node.left) && / /.test(literalOf(node.right) ?? '');
    if (node.type !== 'CallExpression' || node.callee.type !== 'MemberExpression') return false;
    const [{ object, property }, argument] = [node.callee, node.arguments[0]];
    if (argument === undefined) return false;
    if (property.name === 'test' || property.name === 'exec') return isExplanation(argument);
    if (!isExplanation(object)) return false;
    if (MATCHING.has(property.name)) return hasWord(argument) || isConstant(argument);
    return REWRITING.has(property.name) && hasWord(argument);
  };
  const found: string[] = [];
  const visit = (node: Node): void => {
    if (typeof node !== 'object' || node === null) return;
    if (isTextMatch(node)) found.push(textOf(node));
    for (const child of Object.values(node)) visit(child);
  };
  visit(parseAst(source, { lang: 'ts' }));
  return found;
}

const PYTHON_EXPLANATION = String.raw`(?:str\((?:e|err|error|exc|cause)\)|\w+\.(?:what|remedy)\b)`;
const PYTHON_MATCH = new RegExp(
  String.raw`\bin ${PYTHON_EXPLANATION}|${PYTHON_EXPLANATION}(?:\.\w+\(\))*\.(?:startswith|endswith|find|replace)\(|\bre\.\w+\(.*${PYTHON_EXPLANATION}`,
  'g',
);

function textMatchesIn(file: string): readonly string[] {
  const source = read(file);
  if (file.endsWith('.py')) return source.match(PYTHON_MATCH) ?? [];
  if (!file.endsWith('.svelte')) return textMatches(source);
  return [...source.matchAll(/<script[^>]*>(.*?)<\/script>/gs)].flatMap(([, script]) => textMatches(script!));
}

describe('matching on the text of errors and notices', () => {
  it.each([
    "error.message.includes('locked')",
    '/database is locked/.test(String(error))',
    'PATTERN.test(error.what)',
    "error.remedy.replace('data.paths', 'data.validation')",
    "error.what.trim().replace(/^run:\\d+/, '')",
    'notice.toLowerCase().startsWith(FALLBACK)',
    "problem?.includes('VISIBLE_DEVICES')",
    "message === 'socket hang up'",
  ])('is found in %s', (code) => expect(textMatches(code)).toHaveLength(1));

  it.each([
    "error.code.startsWith('HELIO-7')",
    "error.what.replace(/\\.$/, '')",
    "message.replace(/\\p{C}/gu, '?')",
    "error.what.replaceAll(place, 'The model')",
    "message.capabilities.includes('result')",
    "foreignCode('uv', message) === 'disk-full'",
  ])('is not found in %s', (code) => expect(textMatches(code)).toEqual([]));

  it('occurs only at the boundaries to other programs and releases', () => {
    const found = filesOf('src/**/*.ts', 'web/src/**/*.{ts,svelte}', 'python/src/**/*.py').flatMap((file) =>
      textMatchesIn(file).map((code) => ({ file, code })),
    );
    const advice = 'Use a code, a subcode or an error class. For the text of another program: util/foreign-errors.ts';
    expect(
      found.filter(({ file }) => !Object.hasOwn(BOUNDARIES, file)),
      advice,
    ).toEqual([]);
    expect(Object.keys(BOUNDARIES).filter((each) => !found.some(({ file }) => file === each))).toEqual([]);
  });
});

it.each(Object.values(PRINTED))('benchmarks look for "$phrase", which $by prints', ({ phrase, by }) => {
  const code = read(by).replace(/^\s*(?:\/\/|\/?\*|#).*$/gm, '');
  expect(code.includes(phrase)).toBe(true);
});
