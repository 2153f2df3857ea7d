/** The TypeScript modules that programs may import: the documented entry points, and those of earlier releases. */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { fixturesOf, RELEASES, type Release } from './releases.ts';

/** The source file of each documented subpath of the package. */
export const ENTRY_POINTS: Readonly<Record<string, string>> = {
  '.': 'src/index.ts',
  './sun': 'src/energy/sun/index.ts',
};

/** Each file of `src/` that a release offered for deep imports, with the names that any release exported from it. */
export const releasedModules = (): ReadonlyMap<string, readonly string[]> =>
  publicNames(
    'module',
    RELEASES.filter(({ hasPublicModules }) => hasPublicModules),
  );

/** The names that any of these releases made public, by TypeScript source file or by Python module. */
export function publicNames(
  kind: 'module' | 'python',
  releases: readonly Release[],
): ReadonlyMap<string, readonly string[]> {
  const modules = new Map<string, readonly string[]>();
  for (const { commit } of releases) {
    const snapshot: Record<string, string[]> = JSON.parse(
      readFileSync(path.join(fixturesOf(commit), 'interface.json'), 'utf8'),
    );
    for (const [owner, names] of Object.entries(snapshot)) {
      const file = owner.startsWith(`${kind}: `) ? owner.slice(kind.length + 2) : undefined;
      if (file !== undefined) modules.set(file, [...new Set([...(modules.get(file) ?? []), ...names])]);
    }
  }
  return modules;
}

/** A source file's path in `dist/`; undefined for data files and browser code, which no release compiled. */
export const compiledPath = (file: string): string | undefined =>
  file.endsWith('.ts') && !file.startsWith('src/island/browser/')
    ? file.replace(/^src(.*)\.ts$/, 'dist$1.js')
    : undefined;
