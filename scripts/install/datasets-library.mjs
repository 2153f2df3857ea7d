/** Installs Hugging Face's `datasets` from PyPI into .heliotrope/datasets, for test/real/hub-datasets.test.ts. */
import { execFileSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import path from 'node:path';

const VERSION = '5.3.0';

/** @returns {string} a Python that has `datasets`, `huggingface_hub` and `pyarrow` */
export function installDatasetsLibrary() {
  const folder = path.resolve(import.meta.dirname, '../../.heliotrope/datasets', VERSION);
  const python = path.join(folder, 'bin/python');
  if (existsSync(path.join(folder, 'bin/datasets-cli'))) return python;
  execFileSync('python3', ['-m', 'venv', folder], { stdio: 'inherit' });
  const packages = [`datasets==${VERSION}`, 'huggingface_hub==2.10.0', 'pyarrow==27.0.0'];
  execFileSync(python, ['-m', 'pip', 'install', '--quiet', '--no-compile', ...packages], { stdio: 'inherit' });
  return python;
}
