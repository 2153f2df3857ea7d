/** Installs packages from PyPI into a virtual environment of their own, `.heliotrope/NAME`. */
import { spawnSync } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { installWithUv } from './uv.mjs';

/** @type {(command: string, ...args: string[]) => boolean} */
const succeeds = (command, ...args) => spawnSync(command, args, { stdio: 'inherit' }).status === 0;

/**
 * @param {string} name
 * @param {readonly string[]} packages with pinned versions
 * @returns `find`, which returns the environment's Python if the packages are installed, and `main`, which installs
 * them and sets the exit status
 */
export function pythonProgram(name, packages) {
  const folder = path.resolve(import.meta.dirname, '../../.heliotrope', name);
  const python = path.join(folder, 'bin/python');
  const stamp = path.join(folder, 'installed-versions');
  const find = () => (existsSync(stamp) && readFileSync(stamp, 'utf8') === packages.join(' ') ? python : undefined);

  function install() {
    if (!succeeds('python3', '-m', 'venv', '--clear', '--without-pip', folder))
      return `python3 could not create ${folder}.`;
    if (!installWithUv(python, packages)) return `${packages.join(', ')} could not be installed.`;
    writeFileSync(stamp, packages.join(' '));
    return undefined;
  }

  function main() {
    const problem = find() === undefined ? install() : undefined;
    process.stdout.write(`${problem ?? `${packages.join(', ')}: ${python}`}\n`);
    process.exitCode = problem === undefined ? 0 : 1;
  }
  return { find, main };
}
