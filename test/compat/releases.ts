import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';

/** The released commits, and how to run their code. See docs/compatibility.md. */

export interface Release {
  readonly commit: string;
  /** Whether its module paths and exported names are public. */
  readonly hasPublicModules: boolean;
}

/** The oldest first. */
export const RELEASES: readonly Release[] = [
  { commit: '8da62f4', hasPublicModules: false },
  { commit: '6f310474', hasPublicModules: true },
];

export const ROOT = path.resolve(import.meta.dirname, '../..');

export const fixturesOf = (commit: string): string => path.join(ROOT, 'test/fixtures/releases', commit);

/**
 * Extracts a commit from the git history into a temporary folder, and returns that folder. It uses today's installed packages where they
 * include all of its dependencies at the same versions, and installs its own otherwise.
 */
export function checkOut(commit: string): string {
  const folder = path.join(tmpdir(), 'heliotrope-releases', commit);
  if (existsSync(path.join(folder, 'node_modules'))) return folder;
  mkdirSync(folder, { recursive: true });
  const archive = execFileSync('git', ['archive', commit], { cwd: ROOT, maxBuffer: 2 ** 30 });
  execFileSync('tar', ['-x', '-C', folder], { input: archive });
  const manifest = (at: string) => JSON.parse(readFileSync(path.join(at, 'package.json'), 'utf8'));
  const installed = path.join(ROOT, 'node_modules');
  const isInstalled = ([name, version]: [string, unknown]): boolean =>
    existsSync(path.join(installed, name)) && manifest(path.join(installed, name)).version === version;
  if (Object.entries(manifest(folder).dependencies).every(isInstalled))
    symlinkSync(installed, path.join(folder, 'node_modules'), 'junction');
  else execFileSync('npm', ['ci', '--omit=dev', '--ignore-scripts'], { cwd: folder, stdio: 'inherit' });
  return folder;
}
