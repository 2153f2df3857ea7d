/** The project's virtual environment, `.heliotrope/python`, with an editable install of `python/`. */
import { spawnSync } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { succeeds } from './conda.mjs';
import { installPackage } from './debian.mjs';

const root = path.resolve(import.meta.dirname, '../..');
const source = path.join(root, 'python');
const folder = path.join(root, '.heliotrope/python');
/** What pip has been asked to install, by name. */
const record = path.join(folder, 'installed.json');
const isWindows = process.platform === 'win32';

export const SYSTEM_PYTHON = isWindows ? 'python' : 'python3';
export const PYTHON = path.join(folder, isWindows ? 'Scripts/python.exe' : 'bin/python');

/** @returns {boolean} */
function createEnvironment() {
  const create = () => succeeds(SYSTEM_PYTHON, '-m', 'venv', '--clear', folder);
  if (create()) return true;
  installPackage('python3-venv', 'the Python package');
  return create();
}

/**
 * Creates the environment and runs pip, unless the same versions were installed before.
 *
 * @param {readonly string[]} extras the package's extras
 * @param {readonly string[]} packages additional requirements
 * @returns {string | undefined} the interpreter's path; undefined after printing an error
 */
export function preparePython(extras, packages) {
  // A failed `venv` leaves an interpreter without pip.
  const hasPip = existsSync(path.join(path.dirname(PYTHON), isWindows ? 'pip.exe' : 'pip'));
  if (!(existsSync(PYTHON) && hasPip) && !createEnvironment()) {
    process.stdout.write('Python 3.11 or newer with venv is missing.\n');
    return undefined;
  }
  const project = `${source}\n${readFileSync(path.join(source, 'pyproject.toml'), 'utf8')}`;
  const wanted = Object.fromEntries([
    ...['', ...extras].map((extra) => [`heliotrope[${extra}]`, project]),
    ...packages.map((requirement) => [requirement.split('==')[0], requirement]),
  ]);
  const installed = existsSync(record) ? JSON.parse(readFileSync(record, 'utf8')) : {};
  if (Object.entries(wanted).every(([name, version]) => installed[name] === version)) return PYTHON;

  process.stdout.write(`Installing Python packages into ${folder}${extras.length > 0 ? ' (several GB)' : ''} …\n`);
  const editable = extras.length > 0 ? `${source}[${extras.join(',')}]` : source;
  const args = ['-m', 'pip', 'install', '--quiet', '--editable', editable, ...packages];
  if (spawnSync(PYTHON, args, { stdio: 'inherit' }).status !== 0) {
    process.stdout.write(
      'Python packages could not be installed. They need access to PyPI and Python 3.11 or newer.\n',
    );
    return undefined;
  }
  writeFileSync(record, JSON.stringify({ ...installed, ...wanted }));
  return PYTHON;
}
