/** Installs this checkout as a user would, and checks the installed copy. */
import { execFile, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, existsSync, lstatSync, mkdirSync, readdirSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { promisify } from 'node:util';
import { expect } from 'vitest';

export const ROOT = path.resolve(import.meta.dirname, '../..');
export const INSTALL_TIMEOUT_MS = 30 * 60_000;
export const MAX_INSTALL_BYTES = 550e6;

/**
 * The environment of a user's shell: without the variables of `npm test`, and with the machine's own Node in place
 * of this project's. Settings of the registry and its cache are kept.
 */
export function userEnvironment(home: string, firstOnPath: readonly string[] = []): NodeJS.ProcessEnv {
  const isOurs =
    /^(npm_(?!config_(registry|cache|cafile|userconfig|.*proxy)$)|INIT_CWD|NODE$|NODE_(?!EXTRA)|ONNX|HELIOTROPE_|VITEST)/;
  const inherited = Object.entries(process.env).filter(([name]) => !isOurs.test(name));
  const folders = process.env.PATH!.split(path.delimiter).filter((folder) => !folder.includes('node_modules'));
  return {
    ...Object.fromEntries(inherited),
    PATH: [...firstOnPath, ...folders].join(path.delimiter),
    XDG_CACHE_HOME: path.join(home, 'cache'),
    XDG_STATE_HOME: path.join(home, 'state'),
  };
}

/** @returns stdout @throws Error with stderr when the command fails */
export async function output(command: readonly string[], cwd: string, env: NodeJS.ProcessEnv): Promise<string> {
  mkdirSync(cwd, { recursive: true });
  const { stdout } = await promisify(execFile)(command[0]!, command.slice(1), { cwd, env, maxBuffer: 2 ** 26 });
  return stdout.trim();
}

/** Copies the files that git tracks or would add, with their uncommitted changes. */
export function copySources(folder: string): void {
  const list = ['ls-files', '-z', '--cached', '--others', '--exclude-standard'];
  for (const file of execFileSync('git', list, { cwd: ROOT, encoding: 'utf8' }).split('\0'))
    if (file !== '' && !/^test\/(?!.*\/interface\.json$)/.test(file) && existsSync(path.join(ROOT, file)))
      cpSync(path.join(ROOT, file), path.join(folder, file));
}

/** Commits those files to a new repository. @returns its git URL */
export function commitSources(folder: string): string {
  copySources(folder);
  const settings = ['user.name=test', 'user.email=test@example.org', 'commit.gpgsign=false', 'core.compression=0'];
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('GIT_')));
  for (const args of [['init'], ['add', '--all'], ['commit', '--no-verify', '--message', 'Sources under test']])
    execFileSync('git', [...settings.flatMap((each) => ['-c', each]), ...args], { cwd: folder, env, stdio: 'pipe' });
  return `git+${pathToFileURL(folder)}`;
}

export const filesIn = (folder: string): readonly string[] =>
  readdirSync(folder, { recursive: true, encoding: 'utf8' }).map((file) => file.replaceAll(path.sep, '/'));

/** The space that a folder takes on disk. Links to folders are not followed. */
export const diskBytes = (folder: string): number =>
  readdirSync(folder, { withFileTypes: true }).reduce((sum, entry) => {
    const file = path.join(folder, entry.name);
    const { size, blocks } = lstatSync(file);
    return sum + Math.max(size, blocks * 512) + (entry.isDirectory() ? diskBytes(file) : 0);
  }, 0);

/** Opens a dashboard's link and loads the page with its script. */
async function expectDashboard(link: string): Promise<void> {
  const response = await fetch(link);
  const page = await response.text();
  expect(response.status, page).toBe(200);
  const script = await fetch(new URL(/<script type="module"[^>]* src="([^"]+)"/.exec(page)![1]!, link));
  expect([script.status, script.headers.get('content-type')]).toEqual([200, 'text/javascript; charset=utf-8']);
  await script.arrayBuffer();
}

/** Runs a command that trains, in an empty folder, and checks its dashboard and its result. */
export async function expectTraining(command: readonly string[], cwd: string, env: NodeJS.ProcessEnv): Promise<void> {
  mkdirSync(cwd, { recursive: true });
  const child = spawn(command[0]!, [...command.slice(1), '--json'], { cwd, env, stdio: ['ignore', 'pipe', 'pipe'] });
  let [stdout, stderr] = ['', ''];
  const link = Promise.withResolvers<string | undefined>();
  child.stdout.on('data', (data) => {
    stdout += data;
  });
  child.stderr.on('data', (data) => {
    stderr += data;
    const found = /browser: (http\S+)\s/.exec(stderr);
    if (found !== null) link.resolve(found[1]);
  });
  const closed = once(child, 'close').finally(() => link.resolve(undefined));
  try {
    expect(await link.promise, stderr + stdout).toBeDefined();
    await expectDashboard((await link.promise)!);
    expect((await closed)[0], stderr + stdout).toBe(0);
  } finally {
    child.kill();
  }
  const { status, validationLoss, folder } = JSON.parse(stdout);
  expect(status).toBe('finished');
  expect(validationLoss.after).toBeLessThan(validationLoss.before);
  expect(readdirSync(folder)).toEqual(expect.arrayContaining(['model.safetensors', 'report.html']));
}
