/** The comparison itself, on pairs of declarations that the compiler reads. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { beforeAll, describe, expect, it } from 'vitest';
import { brokenCalls, type Signatures, signaturesOf } from './arguments.ts';

/** A change, the released and the current declaration of `x`, and the expected findings. */
type Case = readonly [change: string, released: string, current: string, ...findings: string[]];

const call = (parameters: string): string => `function x(${parameters}) {}`;
const options = (keys: string): string => call(`options: { ${keys} }`);
const members = (body: string): string => `class x { ${body} }`;

const COMPATIBLE: readonly Case[] = [
  ['a new optional parameter', call('a: number'), call('a: number, b?: string, c = 1, ...d: number[]')],
  ['a renamed parameter', call('a: number'), call('b: number')],
  ['a wider type', call('a: number'), call('a?: number | string')],
  ['a new optional key', options('a: number'), options('a?: number; b?: number')],
  ['options that get a type name', options('a: number'), `${call('b: B')}\ninterface B { a: number }`],
  [
    'an overload for the old call',
    call('a: string'),
    `function x(a: number): void;\nexport function x(a: string): void;`,
  ],
  ['a function that becomes a constant', call('a: number'), 'const x = (a: number) => a'],
  ['a changed private method', members('private m() {} #n() {}'), members('private m(a: 1) {}')],
];

const BREAKING: readonly Case[] = [
  ['a removed parameter', call('a: number, b?: number'), call('a: number'), 'x: b was removed'],
  ['a new required parameter', call('a: number'), call('a: number, b: number'), 'x: b is now required'],
  ['a lost default', call('a = 1'), call('a: number'), 'x: a is now required'],
  [
    'swapped parameters',
    call('a: number, b: number'),
    call('b: number, a: number'),
    'x: a is no longer argument 1',
    'x: b is no longer argument 2',
  ],
  ['a replaced parameter', call('a: number'), call('b: string'), 'x: a takes string in place of number'],
  ['a renamed key', options('a?: number'), options('b?: number'), 'x: options.a was removed'],
  ['a new required key', options('a: number'), options('a: number; b: number'), 'x: options.b is now required'],
  [
    'an inherited key that becomes required',
    `${call('o: XOptions')}\ninterface XOptions extends Partial<{ a: 1 }> {}`,
    `${call('o: XOptions')}\ninterface XOptions extends Required<{ a?: 1 }> {}`,
    'x: o.a is now required',
  ],
  ['a constructor', members('constructor() {}'), members('constructor(a: 1) {}'), 'x: a is now required'],
  ['a method', members('m(a: 1) {}'), members('m() {}'), 'x.m: a was removed'],
  ['a static method', members('static m() {}'), members('static n() {}'), 'x.m can no longer be called'],
];

/** The documented entry point, where nested options and the methods of interfaces count too. */
const ENTRY = {
  released: `export function x(run: { outer?: { a?: 1; b?: 1 } }) {}
    export interface Client { job(id: string): void }`,
  current: `export function x(run: { outer?: { a: 1 }; inner?: { c: 1 } }) {}
    export interface Client { job(id: string, tenant: string): void }`,
};

const CASES = [...COMPATIBLE, ...BREAKING];
const fileOf = (change: string): string => `${change.replaceAll(' ', '-')}.ts`;

function describeSources(sources: readonly string[], entry: string, earlier: readonly Signatures[]): Signatures {
  const root = mkdtempSync(path.join(tmpdir(), 'heliotrope-arguments-'));
  try {
    mkdirSync(path.join(root, 'src'));
    const files = [...CASES.map(([change], i) => [fileOf(change), `export ${sources[i]}`]), ['src/index.ts', entry]];
    for (const [file, text] of files) writeFileSync(path.join(root, file), text);
    writeFileSync(path.join(root, 'tsconfig.json'), '{ "compilerOptions": { "strict": true, "lib": ["es5"] } }');
    return signaturesOf(root, new Map(files.map(([file]) => [file, ['x', 'Client']])), earlier);
  } finally {
    rmSync(root, { recursive: true });
  }
}

describe('the comparison of arguments', () => {
  let released: Signatures;
  let findings: readonly string[];
  beforeAll(() => {
    const column = (index: 1 | 2): readonly string[] => CASES.map((each) => each[index]);
    released = describeSources(column(1), ENTRY.released, []);
    findings = brokenCalls(released, describeSources(column(2), ENTRY.current, [released]));
  });
  const findingsIn = (file: string): readonly string[] =>
    findings.filter((line) => line.startsWith(`${file}#`)).map((line) => line.slice(file.length + 1));

  it.each(COMPATIBLE)('accepts %s', (change) => {
    expect(Object.keys(released)).toContain(`${fileOf(change)}#x`);
    expect(findingsIn(fileOf(change))).toEqual([]);
  });

  it.each(BREAKING)('reports %s', (change, _released, _current, ...expected) => {
    expect(findingsIn(fileOf(change))).toEqual(expected);
  });

  it('follows nested options and interfaces in a documented entry point', () => {
    expect(findingsIn('src/index.ts').toSorted()).toEqual([
      'Client.job: tenant is now required',
      'x: run.outer.a is now required',
      'x: run.outer.b was removed',
    ]);
  });
});
