import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import { findPyTorch } from '../common/pytorch.ts';
import { CACHE } from './settings.ts';

/** Starts the benchmark's child processes, each with one thread. They end when the benchmark does. */

const MAIN = path.resolve(import.meta.dirname, '../../src/cli/main.ts');
const PACKAGES = ['trl==1.20.0', 'datasets==5.2.0', 'transformers==5.27.1', 'peft==0.22.0'];

const running = new Set<ChildProcess>();

export function endPrograms(): void {
  for (const child of running) child.kill();
}

function start(command: string, args: readonly string[], more: NodeJS.ProcessEnv = {}): ChildProcess {
  const env = { ...process.env, ...more, OMP_NUM_THREADS: '1', HF_HUB_DISABLE_PROGRESS_BARS: '1' };
  const child = spawn(command, args, { env, stdio: ['ignore', 'pipe', 'inherit'] });
  running.add(child);
  return child.once('exit', () => running.delete(child));
}

export const heliotrope = (...args: readonly string[]): ChildProcess =>
  start(process.execPath, ['--disable-warning=ExperimentalWarning', MAIN, ...args]);

/** Joins with `home` as the state folder, so that a simulated site leaves this machine's energy log alone. */
export const joinFrom = (home: string, ...args: readonly string[]): ChildProcess =>
  start(process.execPath, ['--disable-warning=ExperimentalWarning', MAIN, 'join', ...args], { HELIOTROPE_HOME: home });

export const script = (python: string, name: string, ...args: readonly string[]): ChildProcess =>
  start(python, [path.join(import.meta.dirname, name), ...args]);

/** @returns the program's standard output @throws Error if it fails */
export async function outputOf(child: ChildProcess): Promise<string> {
  const [output, [status]] = await Promise.all([text(child.stdout!), once(child, 'exit')]);
  if (status !== 0) throw new Error(`${child.spawnargs.join(' ')} failed: ${output.slice(-1_000)}`);
  return output;
}

/**
 * Installs TRL in a virtual environment that shares an existing PyTorch.
 * @returns its Python, or undefined without PyTorch
 */
export async function pythonWithTrl(): Promise<string | undefined> {
  const torch = findPyTorch();
  if (torch === undefined) return undefined;
  const folder = path.join(CACHE, 'python');
  const [python, installed] = [path.join(folder, 'bin/python'), path.join(folder, 'installed.txt')];
  const wanted = [torch, ...PACKAGES].join('\n');
  if (existsSync(installed) && readFileSync(installed, 'utf8') === wanted) return python;
  console.error(`installing ${PACKAGES.join(', ')} …`);
  mkdirSync(CACHE, { recursive: true });
  await outputOf(start(torch, ['-m', 'venv', '--clear', folder]));
  const print = async (program: string, code: string) => (await outputOf(start(program, ['-c', code]))).trim();
  const shared = await print(torch, 'import importlib.util as u; print(u.find_spec("torch").origin)');
  const own = await print(python, 'import sysconfig; print(sysconfig.get_path("purelib"))');
  writeFileSync(path.join(own, 'torch.pth'), path.resolve(shared, '../..'));
  await outputOf(start(python, ['-m', 'pip', 'install', '--quiet', '--no-compile', ...PACKAGES]));
  writeFileSync(installed, wanted);
  return python;
}
