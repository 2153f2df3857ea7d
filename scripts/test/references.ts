/**
 * Which files of the repository each file refers to: its imports, and the paths in its strings. The paths cover what an
 * import graph misses, such as worker threads, child processes, fixtures and pages of the manual. The scan is textual,
 * so a string that only looks like a path adds a reference. A path that is assembled from variables adds none.
 */
import { spawnSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { posix as path } from 'node:path';
import { fileURLToPath } from 'node:url';

export const ROOT: string = fileURLToPath(new URL('../../', import.meta.url));

/** The paths that a git command prints, relative to the root and with forward slashes. */
export function gitPaths(command: string, ...args: readonly string[]): string[] {
  const options = { cwd: ROOT, encoding: 'utf8', maxBuffer: 2 ** 28 } as const;
  const { status, stdout, stderr, error } = spawnSync('git', [command, '-z', ...args], options);
  if (status === 0) return stdout.split('\0').filter((file) => file !== '');
  const remedy = 'The tests need git and a clone. In a shallow clone, run `git fetch --unshallow`.';
  throw new Error(`git ${command} failed: ${error?.message ?? stderr.trim()}\n${remedy}`);
}

/** The files of the work tree, including new ones that git does not ignore. */
export const repositoryFiles = (): string[] =>
  gitPaths('ls-files', '--cached', '--others', '--exclude-standard').filter((file) => existsSync(ROOT + file));

/** The folders that contain a file, the innermost first. */
export function foldersOf(file: string): string[] {
  const folder = path.dirname(file);
  return folder === '.' ? [] : [folder, ...foldersOf(folder)];
}

const CODE = /\.(ts|mjs|py|svelte)$/;
/** Comments, and imports that only the type checker reads. */
const NOT_EXECUTED = /^\s*(?:\/\*[\s\S]*?\*\/|\/\/.*|# .*|(?:import|export) type [^;]*? from '.*';)|"""[\s\S]*?"""/gm;
/** A string, or the start of a template, that could be a path. */
const PATH = /['"`]([\w.@/-]+)(?=['"`$*{])/g;
/** `heliotrope.a.b`, with the names of `from heliotrope.a.b import c, d`, which may be modules too. */
const PYTHON_MODULE =
  /(?:import (?=heliotrope\b)|from |['"](?=heliotrope\.))((?:heliotrope|tests)(?:\.\w+)*)(?: import (\([^)]*\)|.*))?/g;

function pathsIn(file: string, code: string): string[] {
  return [...code.matchAll(PATH)].flatMap(([, written]) => {
    const name = written!.replace(/\/$/, '');
    // A single word, such as 'data', is rarely a path.
    if (!/[./]/.test(written!)) return [];
    const beside = path.join(path.dirname(file), name);
    return name.startsWith('.') ? [beside, `${beside}.ts`] : [name, beside, `test/fixtures/${name}`];
  });
}

function pythonModulesIn(code: string): string[] {
  return [...code.matchAll(PYTHON_MODULE)].flatMap(([, module, names = '']) => {
    const base = `${module!.startsWith('tests') ? 'python' : 'python/src'}/${module!.replaceAll('.', '/')}`;
    const modules = [base, ...(names.match(/\w+/g) ?? []).map((name) => `${base}/${name}`)];
    return modules.flatMap((each) => [`${each}.py`, `${each}/__init__.py`, `${each}/__main__.py`]);
  });
}

export class References {
  readonly #paths: ReadonlySet<string>;
  readonly #read: (file: string) => string;
  readonly #known = new Map<string, readonly string[]>();

  /** @param files relative to the root, with forward slashes */
  constructor(files: readonly string[], read = (file: string): string => readFileSync(ROOT + file, 'utf8')) {
    this.#paths = new Set(files.flatMap((file) => [file, ...foldersOf(file)]));
    this.#read = read;
  }

  /** The same, but references to `files` count even if these do not exist. */
  including(files: readonly string[]): References {
    return new References([...this.#paths, ...files], this.#read);
  }

  /** The files and folders that `file` refers to directly. */
  of(file: string): readonly string[] {
    if (!CODE.test(file)) return [];
    if (!this.#known.has(file)) {
      const code = this.#read(file).replace(NOT_EXECUTED, '');
      const named = new Set([...pathsIn(file, code), ...pythonModulesIn(code)]);
      const own = [file, ...foldersOf(file)];
      this.#known.set(
        file,
        [...named].filter((each) => this.#paths.has(each) && !own.includes(each)),
      );
    }
    return this.#known.get(file)!;
  }
}

/** Breadth-first search: the number of steps from the nearest of `starts` to everything that `next` reaches. */
export function distancesFrom(starts: Iterable<string>, next: (from: string) => Iterable<string>): Map<string, number> {
  const distances = new Map([...starts].map((start) => [start, 0]));
  for (const [from, distance] of distances)
    for (const to of next(from)) if (!distances.has(to)) distances.set(to, distance + 1);
  return distances;
}
