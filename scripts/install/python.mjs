/**
 * The project's virtual environment, `.heliotrope/python`, with an editable install of `python/`.
 * Without PyTorch it installs in about half a minute.
 */
import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import path from 'node:path';
import { installPackage } from './debian.mjs';

const root = path.resolve(import.meta.dirname, '../..');
const folder = path.join(root, '.heliotrope/python');
const isWindows = process.platform === 'win32';
const program = path.join(folder, isWindows ? 'Scripts/python.exe' : 'bin/python');
const systemPython = isWindows ? 'python' : 'python3';

const succeeds = (command, ...args) => spawnSync(command, args, { stdio: 'ignore' }).status === 0;
export const hasTorch = () => succeeds(program, '-c', 'import torch');
/** Whether all these modules are installed. Does not import them, which would be slow. */
export const hasModules = (names) =>
  succeeds(
    program,
    '-c',
    'import sys, importlib.util as u; sys.exit(not all(map(u.find_spec, sys.argv[1:])))',
    ...names,
  );

/**
 * Creates the environment if necessary and installs missing packages.
 *
 * @param {string} extras the package's extras, with brackets: '' or '[torch]'
 * @param {readonly string[]} packages additional packages
 * @returns {string | undefined} the interpreter's path; undefined after printing an error
 */
export function preparePython(extras, packages) {
  if (!existsSync(program) && !succeeds(systemPython, '-m', 'venv', folder)) {
    installPackage('python3-venv', 'the Python package');
    if (!succeeds(systemPython, '-m', 'venv', '--clear', folder)) {
      process.stdout.write('Python 3.11 or newer with venv is missing.\n');
      return undefined;
    }
  }
  const wanted = ['--editable', path.join(root, `python${extras}`), ...packages];
  const { status } = spawnSync(program, ['-m', 'pip', 'install', '--quiet', ...wanted], { stdio: 'inherit' });
  if (status === 0) return program;
  process.stdout.write('Python packages could not be installed. They need access to PyPI and Python 3.11 or newer.\n');
  return undefined;
}
