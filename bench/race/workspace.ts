/** What the race keeps between its runs: installed packages, downloads, data and results, all in .heliotrope/race. */
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { RELEASES, ROOT } from '../../test/compat/releases.ts';
import { installPackage } from '../community/installed-package.ts';
import { type Stored, stored } from '../sft/cache.ts';

export const WORKSPACE: string = path.join(ROOT, '.heliotrope/race');
/** The Hugging Face cache that every machine of the race reads. */
export const HUB_CACHE: string = path.join(WORKSPACE, 'hub');
/** Everything that decides what the installed command computes. */
const PRODUCT_PATHS = ['bin', 'src', 'python/src', 'web', 'scripts/build', 'package.json', 'package-lock.json'];

/** Computes a result in an empty folder, unless it has finished before with these inputs on this CPU. */
export const kept = <T extends object>(
  part: string,
  inputs: unknown,
  compute: (folder: string) => T | Promise<T>,
): Promise<Stored<T>> => stored(part, inputs, compute, WORKSPACE);

export function hashOfFiles(files: readonly string[]): string {
  const hash = createHash('sha256');
  for (const file of files) hash.update(readFileSync(file));
  return hash.digest('hex').slice(0, 12);
}

const git = (...args: readonly string[]): string => execFileSync('git', args, { cwd: ROOT, encoding: 'utf8' }).trim();

/** Identifies the product's sources, with uncommitted changes. A change of the docs or the tests keeps it. */
export function productVersion(): string {
  const files = git('ls-files', '--cached', '--others', '--exclude-standard', ...PRODUCT_PATHS).split('\n');
  return hashOfFiles(
    files
      .toSorted()
      .map((file) => path.join(ROOT, file))
      .filter((file) => existsSync(file)),
  );
}

/** An installed package. */
export interface Product {
  readonly version: string;
  readonly command: readonly string[];
}

async function installed(version: string, url?: string): Promise<Product> {
  const { command } = await kept('package', [version, process.execPath], async (folder) => {
    console.error(`Installing Heliotrope ${version} …`);
    return { command: await installPackage(folder, url) };
  });
  return { version, command };
}

export const installCheckout = (version: string): Promise<Product> => installed(version);

/** Installs a release from the git history in the same way, so that it too runs its build and not its sources. */
export function installRelease(version: string): Promise<Product> {
  const { commit } = RELEASES.find((release) => release.version === version)!;
  return installed(version, `git+${pathToFileURL(ROOT)}#${git('rev-parse', commit)}`);
}

/** Downloads a model into {@link HUB_CACHE}. @returns its folder */
export async function downloadBase(python: string, name: string): Promise<string> {
  const code = `import huggingface_hub, sys
print(huggingface_hub.snapshot_download(sys.argv[1], cache_dir=sys.argv[2], allow_patterns=["*.json", "*.safetensors"]))`;
  const { snapshot } = await kept('base', name, () => ({
    snapshot: execFileSync(python, ['-c', code, name, HUB_CACHE], { encoding: 'utf8' }).trim(),
  }));
  return snapshot;
}
