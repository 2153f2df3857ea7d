/** Installs Hugging Face's Python client from PyPI into .heliotrope/hugging-face, for test/real/hugging-face-cache.test.ts. */
import { execFileSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import path from 'node:path';

const VERSION = '2.10.0';

/** @returns {string} the `hf` program */
export function installHuggingFaceClient() {
  const folder = path.resolve(import.meta.dirname, '../../.heliotrope/hugging-face', VERSION);
  const program = path.join(folder, 'bin/hf');
  if (existsSync(program)) return program;
  execFileSync('python3', ['-m', 'venv', folder], { stdio: 'inherit' });
  const install = ['-m', 'pip', 'install', '--quiet', '--no-compile', `huggingface_hub==${VERSION}`];
  execFileSync(path.join(folder, 'bin/python'), install, { stdio: 'inherit' });
  return program;
}
