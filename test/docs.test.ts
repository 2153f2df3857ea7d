import { existsSync, globSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { RECORD_KINDS } from '../src/coordinator/store/series.ts';
import { blockProblems, commandProblems } from './docs/examples.ts';
import { anchorsOf, blocksOf, codeSpansOf, linksOf, proseOf } from './docs/markdown.ts';

const ROOT = path.resolve(import.meta.dirname, '..');
const MAX_LINE_LENGTH = 110;
const MAX_COLUMNS = 5;
/** For all written pages together, counted as `wc -w` does. To add a topic, delete what no reader needs. */
const MAX_WRITTEN_WORDS = 57_000;
/** A longer page is split, or shortened. The protocol's extensions are the longest. */
const MAX_PAGE_WORDS = 4_200;
/** `npm test` checks that each equals the output of its generator. */
const GENERATED = [
  'cli',
  'defaults',
  'errors',
  'feature-combinations',
  'python',
  'renamed',
  'run-file',
  'site-file',
  'training-arguments',
  'typescript',
].map((name) => `docs/reference/${name}.md`);

const find = (...patterns: string[]): string[] =>
  globSync(patterns, { cwd: ROOT, exclude: ['**/node_modules'] }).map((file) => file.replaceAll(path.sep, '/'));
const read = (file: string): string => readFileSync(path.join(ROOT, file), 'utf8');
const exists = (file: string): boolean => existsSync(path.join(ROOT, file));

const manual = find('{README,CONTRIBUTING,CHANGELOG,SECURITY}.md', 'docs/**/*.md');
const pages = [
  ...manual,
  ...find(
    'src/**/*.md',
    '{deploy,examples,data}/**/README.md',
    '{deprecated,kernels,python,web}/README.md',
    'bench/**/*.md',
  ),
];
const SCRIPTS = Object.keys(JSON.parse(read('package.json')).scripts);
const REPOSITORY_PATH =
  /(?<![\w./~-])(?:src|test|docs|scripts|bench|examples|schema|deploy|deprecated|kernels|python|web|bin|data\/meters)\/[\w./*{},-]*/g;

/** The examples and code spans of a page, without the output of commands. */
const codeOf = (text: string): string[] => [
  ...codeSpansOf(text),
  ...blocksOf(text).flatMap(({ language, text }) => (['sh', 'bash', 'shell'].includes(language) ? [text] : [])),
];

describe.each(pages)('%s', (page) => {
  const text = read(page);
  const folder = path.posix.dirname(page);

  it('has links whose files and anchors exist', () => {
    const broken = linksOf(text).filter((link) => {
      if (/^[a-z]+:/.test(link)) return false;
      const [file, anchor] = link.split('#');
      const target = file === '' ? page : path.posix.join(folder, file!);
      if (!exists(target)) return true;
      return anchor !== undefined && target.endsWith('.md') && !anchorsOf(read(target)).includes(anchor);
    });
    expect(broken).toEqual([]);
  });

  it('has valid shell, YAML and JSON examples', () => {
    // Texts that get signed also start with "heliotrope". They contain \n, or are quoted.
    const mentions = codeSpansOf(text).filter((span) => !span.includes('\\n'));
    expect([
      ...blocksOf(text).flatMap(blockProblems),
      ...mentions.flatMap((span) => commandProblems(span, false)),
    ]).toEqual([]);
  });

  it('names paths and npm scripts that exist', () => {
    const code = codeOf(text).join('\n');
    const paths = [...code.matchAll(REPOSITORY_PATH)].map(([name]) => name.replace(/[.,]+$/, ''));
    const missing = paths.filter(
      (name) => !/[A-Z]{3}(?!ME)/.test(name) && find(name, `${folder}/${name}`).length === 0,
    );
    const scripts = [...code.matchAll(/npm run (?:-s |--silent )?([a-z][\w:-]*)/g)].map(([, name]) => name!);
    expect([...missing, ...scripts.filter((name) => !SCRIPTS.includes(name))]).toEqual([]);
  });
});

describe('the manual', () => {
  it('lists every page in its index', () => {
    const listed = linksOf(read('docs/index.md')).map((link) => path.posix.join('docs', link.replace(/#.*/, '')));
    expect(find('docs/**/*.md').filter((page) => page !== 'docs/index.md' && !listed.includes(page))).toEqual([]);
  });

  it('stays within its word budget', () => {
    const written = find('{docs,bench}/**/*.md').filter((page) => !GENERATED.includes(page));
    const words = new Map(written.map((page) => [page, read(page).match(/\S+/g).length]));
    expect([...words].filter(([, count]) => count > MAX_PAGE_WORDS)).toEqual([]);
    expect([...words.values()].reduce((sum, count) => sum + count)).toBeLessThanOrEqual(MAX_WRITTEN_WORDS);
    expect(
      find('docs/**/*.md')
        .filter((page) => /^<!-- Generated/m.test(read(page)))
        .toSorted(),
    ).toEqual(GENERATED);
  });

  it('reports figures, and leaves the project’s targets to the benchmarks', () => {
    const lines = find('README.md', 'docs/results.md', 'docs/results/*.md').flatMap((page) => read(page).split('\n'));
    expect(lines.filter((line) => /\btargets?\b[: ]+(of |is |was )?[\d±−]|\| Target \|/i.test(line))).toEqual([]);
  });

  it.each(manual)('%s has short lines and narrow tables', (page) => {
    const text = read(page);
    const lines = proseOf(text).split('\n');
    const prose = GENERATED.includes(page) ? [] : lines.filter((line) => !/^ *(\||!\[)/.test(line));
    const rows = lines.filter((line) => /^ *\|/.test(line));
    expect(prose.filter((line) => [...line].length > MAX_LINE_LENGTH)).toEqual([]);
    expect(rows.filter((row) => !row.endsWith('|'))).toEqual([]);
    expect(rows.filter((row) => row.replaceAll('\\|', '').split('|').length - 2 > MAX_COLUMNS)).toEqual([]);
  });

  it('has every page and section that the code refers to', () => {
    const files = find(
      '{src,scripts,bench,kernels,bin,examples,deploy,schema,data/meters,python/src,web/src}/**/*.{ts,mjs,py,svelte,yaml,json,service}',
    );
    // These two pages belong to onnxruntime-web and ggml.
    const mentions = files.flatMap((file) =>
      [...read(file).matchAll(/(?<!ggml\/)\bdocs\/(?!webgpu-operators)[\w/-]+\.md(#[\w-]+)?/g)].map(([link]) => ({
        file,
        link,
      })),
    );
    expect(mentions.length).toBeGreaterThan(30);
    const isBroken = ([page, anchor]) => !exists(page) || (anchor && !anchorsOf(read(page)).includes(anchor));
    expect(mentions.filter(({ link }) => isBroken(link.split('#')))).toEqual([]);
  });

  /** Panels and batteries have embodied emissions, and power that a home uses is not exported. */
  it('never calls energy or a run carbon-free', () => {
    const files = find('{src,docs,examples,schema,data/meters}/**/*.{ts,md,yaml,yml,json}', '*.md');
    const CLAIM =
      /(zero|no|net|free of)[- ]+(carbon|emissions?|co2e?)\b|(carbon|emissions?|climate|co2e?)[- ]+(free|neutral)|\b0 ?g ?co2e?\b/i;
    const claims = files.flatMap((file) =>
      read(file)
        .split('\n')
        .filter((line) => CLAIM.test(line))
        .map((line) => `${file}: ${line.trim()}`),
    );
    expect(files.length).toBeGreaterThan(100);
    expect(claims).toEqual([]);
  });

  it.each([
    ['meter template', 'docs/guides/meters.md', find('data/meters/*.yaml').map((file) => path.basename(file, '.yaml'))],
    ['record kind', 'docs/reference/http-api.md', ['progress', ...RECORD_KINDS]],
    ['source folder', 'docs/design/architecture.md', find('src/*/*').map((file) => file.split('/')[1]!)],
  ])('names every %s in %s', (_, page, names) => {
    expect(names.length).toBeGreaterThan(5);
    expect(names.filter((name) => !read(page).includes(`\`${name}\``))).toEqual([]);
  });

  it('has a table row for every tested base model', () => {
    const bases = find('test/fixtures/bases/*').map((folder) => path.basename(folder));
    const table = read('test/fixtures/bases.md');
    expect(
      bases.filter((name) => !table.includes(`| ${name}, `)),
      'npm run bases',
    ).toEqual([]);
  });
});

describe('the example checks', () => {
  it.each([
    ['sh', 'heliotrope serve run.yaml --prot 1', /unknown option --prot/],
    ['sh', 'A=$(npm run heliotrope -- token mint)', /unknown command mint/],
    ['sh', 'npm run quickstart -- --moon', /unknown option --moon/],
    ['sh', 'heliotrope serve --tls maybe', /cannot be maybe/],
    ['sh', 'heliotrope token revoke', /argument is missing/],
    ['sh', 'heliotrope plan 7B\n  --hours 7', /starts with an option/],
    ['sh', "echo 'open", /unexpected EOF/],
    ['yaml', 'outer: { innerStep: 5 }', /innerStep/],
    ['yaml', 'battery: { capacityWh: many }', /capacityWh/],
    ['yaml', 'batchSize: many', /batch/],
    ['yaml', 'surgeMultiplier: 0', /busy/],
    ['yaml', 'a: [', /./],
    ['json', '{"a": 1,}', /SyntaxError/],
  ])('reject the %s example %j', (language, text, problem) => {
    expect(blockProblems({ language, text }).join()).toMatch(problem);
  });
});
