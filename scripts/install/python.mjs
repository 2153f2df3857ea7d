/** The project's virtual environment, `.heliotrope/python`, with an editable install of `python/`. */
import { spawnSync } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { succeeds } from './conda.mjs';
import { installPackage } from './debian.mjs';
import { installWithUv } from './uv.mjs';

const root = path.resolve(import.meta.dirname, '../..');
const source = path.join(root, 'python');
const folder = path.join(root, '.heliotrope/python');
/** What has been installed, by name. */
const record = path.join(folder, 'installed.json');
const isWindows = process.platform === 'win32';

export const SYSTEM_PYTHON = isWindows ? 'python' : 'python3';
export const PYTHON = path.join(folder, isWindows ? 'Scripts/python.exe' : 'bin/python');

/** Prints the minor version, whether the build is optimized, and whether it has the headers that Triton needs. */
const DESCRIBE_BUILD = `
import ensurepip, json, os, sys, sysconfig
is_optimized = "--enable-optimizations" in (sysconfig.get_config_var("CONFIG_ARGS") or "")
has_headers = os.path.exists(os.path.join(sysconfig.get_path("include"), "Python.h"))
print(json.dumps({"minor": sys.version_info.minor, "isOptimized": is_optimized, "hasHeaders": has_headers}))`;

/**
 * pyenv builds Python without profile-guided optimization, so its programs take longer. Distributions optimize
 * theirs, which is therefore preferred if it has the same minor version.
 *
 * @param {string} [distributed] the distribution's Python
 * @returns {string} the interpreter from which the environment is created
 */
export function basePython(distributed = '/usr/bin/python3') {
  if (process.platform !== 'linux') return SYSTEM_PYTHON;
  const [own, other] = [SYSTEM_PYTHON, distributed].map((python) => {
    const { status, stdout } = spawnSync(python, ['-c', DESCRIBE_BUILD], { encoding: 'utf8' });
    return status === 0 ? JSON.parse(stdout) : {};
  });
  return !own.isOptimized && other.hasHeaders && other.minor === own.minor ? distributed : SYSTEM_PYTHON;
}

/** @returns {boolean} */
function createEnvironment() {
  const create = (python) => succeeds(python, '-m', 'venv', '--clear', folder);
  if (create(basePython())) return true;
  installPackage('python3-venv', 'the Python package');
  return create(SYSTEM_PYTHON);
}

/**
 * Creates the environment and installs the packages, unless the same versions were installed before.
 *
 * @param {readonly string[]} extras the package's extras
 * @param {readonly string[]} packages additional requirements
 * @returns {string | undefined} the interpreter's path; undefined after printing an error
 */
export function preparePython(extras, packages) {
  // A failed `venv` leaves an interpreter without pip.
  const hasPip = existsSync(path.join(path.dirname(PYTHON), isWindows ? 'pip.exe' : 'pip'));
  if (!(existsSync(PYTHON) && hasPip) && !createEnvironment()) {
    process.stdout.write('Python 3.14 or newer with venv is missing.\n');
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
  if (!installWithUv(PYTHON, ['--editable', editable, ...packages])) return undefined;
  writeFileSync(record, JSON.stringify({ ...installed, ...wanted }));
  return PYTHON;
}
