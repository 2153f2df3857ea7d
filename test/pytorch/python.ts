import { spawnSync } from 'node:child_process';
import { readdirSync, readFileSync, readlinkSync } from 'node:fs';
import path from 'node:path';
import { PYTHON as OWN } from '../../scripts/install/pytorch.mjs';
import { forksOf } from '../../scripts/test/fork-server.ts';
import { orUndefined } from '../../src/util/attempt.ts';

const HAS_TORCH = 'import importlib.util as u, sys; sys.exit(not u.find_spec("torch"))';

/** A Python that has PyTorch (`npm run pytorch`), or undefined. */
export const PYTHON = [process.env.HELIOTROPE_PYTHON, OWN].find(
  (python) => python !== undefined && spawnSync(python, ['-c', HAS_TORCH]).status === 0,
);

/** Like `PYTHON`, but its processes skip the imports. Tests of how Python starts use `PYTHON` itself. */
export const forkedPython = (): string => (PYTHON === undefined ? '' : forksOf(PYTHON));

/** The process that runs the Python code of `pid`: its fork, or else itself. */
const forkOf = (pid: number): number =>
  Number(orUndefined(() => readlinkSync(path.join(process.env.TEST_PYTHON!, '../forks', String(pid)))) ?? pid);

/** The running engine processes that descend from `pid`, parents first. Linux only. */
export function engineProcesses(pid: number): readonly number[] {
  const children = readdirSync('/proc').filter((each) => /^\d+$/.test(each) && Number(statOf(Number(each))[1]) === pid);
  return children
    .map(Number)
    .flatMap((child) => [
      ...(read(child, 'cmdline').includes('heliotrope.engine') ? [forkOf(child)] : []),
      ...engineProcesses(forkOf(child)),
    ]);
}

export const isRunning = (pid: number): boolean => !['', 'Z'].includes(statOf(pid)[0]!);

/** User and system time of a process, from proc(5). */
export const cpuSecondsOf = (pid: number): number => (Number(statOf(pid)[11]) + Number(statOf(pid)[12])) / 100;

export const peakBytesOf = (pid: number): number => 1024 * Number(/VmHWM:\s+(\d+)/.exec(read(pid, 'status'))![1]);

/** The addresses of a process's listening TCP sockets, in the hexadecimal form of proc(5). */
export function listeningAddressesOf(pid: number): readonly string[] {
  const files = readdirSync(`/proc/${pid}/fd`).map((fd) => readlinkSync(`/proc/${pid}/fd/${fd}`));
  const sockets = ['net/tcp', 'net/tcp6']
    .flatMap((file) => read(pid, file).split('\n'))
    .map((line) => line.trim().split(/\s+/));
  return sockets
    .filter((row) => row[3] === '0A' && files.includes(`socket:[${row[9]}]`))
    .map((row) => row[1]!.split(':')[0]!);
}

const statOf = (pid: number): readonly string[] =>
  read(pid, 'stat')
    .replace(/^.*\) /s, '')
    .split(' ');

function read(pid: number, file: string): string {
  try {
    return readFileSync(`/proc/${pid}/${file}`, 'utf8');
  } catch {
    // The process has ended.
    return '';
  }
}
