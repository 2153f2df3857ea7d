/**
 * Installs packages from PyPI into `.heliotrope/NAME`, an environment that reads PyTorch from another one and leaves the
 * other's packages unchanged.
 */
import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';

/** @type {(python: string, code: string) => string} */
const printedBy = (python, code) => execFileSync(python, ['-c', code], { encoding: 'utf8' }).trim();

/**
 * @param {string} name
 * @param {string} base a Python that has PyTorch
 * @param {...readonly string[]} installs the arguments of each `pip install`
 * @returns {string} a Python that has these packages and all packages of `base`
 */
export function installBeside(name, base, ...installs) {
  const folder = path.resolve(import.meta.dirname, '../../.heliotrope', name);
  const python = path.join(folder, 'bin/python');
  const stamp = path.join(folder, 'installed-versions');
  const wanted = [base, ...installs.flat()].join(' ');
  if (existsSync(stamp) && readFileSync(stamp, 'utf8') === wanted) return python;
  execFileSync(base, ['-m', 'venv', '--clear', '--without-pip', folder], { stdio: 'inherit' });
  const own = printedBy(python, 'import site; print(site.getsitepackages()[0])');
  const inherited = printedBy(base, 'import site; print(site.getsitepackages())');
  writeFileSync(path.join(own, 'base.pth'), `import site; list(map(site.addsitedir, ${inherited}))\n`);
  for (const args of installs) execFileSync(python, ['-m', 'pip', 'install', '--quiet', ...args], { stdio: 'inherit' });
  writeFileSync(stamp, wanted);
  return python;
}
