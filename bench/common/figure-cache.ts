import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { writeFileAtomic } from '../../src/util/files.ts';
import type { Figure } from './figures.ts';
import { describeMachine, thisMachine } from './machine.ts';

interface Line {
  readonly key: string;
  readonly figures: readonly Figure[];
}

/**
 * Caches a long benchmark's figures part by part, so that an interrupted run resumes on the same machine and commit.
 * Disabled when the sources have uncommitted changes.
 */
export class FigureCache {
  readonly #file: string;
  readonly #keySuffix: string | undefined;

  constructor(file: string) {
    this.#file = file;
    const commit = commitOf();
    this.#keySuffix = commit === undefined ? undefined : `${commit} ${describeMachine(thisMachine())}`;
  }

  /** Returns the cached figures of `part`, or measures them, and prints each one. */
  async of(part: string, measure: () => Promise<readonly Figure[]>): Promise<readonly Figure[]> {
    const key = `${part} ${this.#keySuffix}`;
    const before = this.#keySuffix === undefined ? undefined : this.#read().find((line) => line.key === key);
    if (before !== undefined) console.error(`${part}: using cached figures (delete ${this.#file} to measure again)`);
    const figures = before?.figures ?? (await measure());
    for (const { id, value, unit, met } of figures)
      console.error(`  ${id}: ${Number(value.toPrecision(4))} ${unit}${met === false ? '  MISSED' : ''}`);
    if (before === undefined && this.#keySuffix !== undefined) {
      const lines = [...this.#read(), { key, figures }].map((line) => `${JSON.stringify(line)}\n`);
      writeFileAtomic(this.#file, lines.join(''));
    }
    return figures;
  }

  #read(): readonly Line[] {
    if (!existsSync(this.#file)) return [];
    return readFileSync(this.#file, 'utf8')
      .split('\n')
      .flatMap((line) => (line === '' ? [] : [JSON.parse(line) as Line]));
  }
}

/** The current commit; undefined without git or with uncommitted changes. */
export function commitOf(): string | undefined {
  const git = (...args: readonly string[]): string =>
    execFileSync('git', args, { encoding: 'utf8', stdio: ['ignore', 'pipe', 'ignore'] }).trim();
  try {
    return git('status', '--porcelain', 'src', 'python', 'bench', 'package-lock.json') === ''
      ? git('rev-parse', 'HEAD')
      : undefined;
  } catch {
    return undefined;
  }
}
