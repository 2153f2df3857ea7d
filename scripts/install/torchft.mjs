/**
 * Installs torchft from PyPI into `.heliotrope/torchft`, for the benchmarks that compare with it. That environment reads
 * PyTorch from another one, and leaves the other's packages unchanged.
 */
import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';

/** torchft 0.2.0 is installed with the OpenTelemetry release that it was built for. */
const PACKAGES = ['torchft==0.2.0', 'opentelemetry-sdk==1.39.1', 'opentelemetry-exporter-otlp-proto-http==1.39.1'];

/** @type {(python: string, code: string) => string} */
const printedBy = (python, code) => execFileSync(python, ['-c', code], { encoding: 'utf8' }).trim();

/**
 * @param {string} base a Python that has PyTorch
 * @returns {string} a Python that has torchft and all packages of `base`
 */
export function installTorchft(base) {
  const folder = path.resolve(import.meta.dirname, '../../.heliotrope/torchft');
  const python = path.join(folder, 'bin/python');
  const stamp = path.join(folder, 'installed-versions');
  const wanted = [base, ...PACKAGES].join(' ');
  if (existsSync(stamp) && readFileSync(stamp, 'utf8') === wanted) return python;
  execFileSync(base, ['-m', 'venv', '--clear', '--without-pip', folder], { stdio: 'inherit' });
  const own = printedBy(python, 'import site; print(site.getsitepackages()[0])');
  const inherited = printedBy(base, 'import site; print(site.getsitepackages())');
  writeFileSync(path.join(own, 'base.pth'), `import site; list(map(site.addsitedir, ${inherited}))\n`);
  execFileSync(python, ['-m', 'pip', 'install', '--quiet', ...PACKAGES], { stdio: 'inherit' });
  writeFileSync(stamp, wanted);
  return python;
}
