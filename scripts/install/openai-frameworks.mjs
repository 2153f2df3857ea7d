/**
 * Installs LangChain and LiteLLM from PyPI into .heliotrope/openai-frameworks, for test/real/openai-frameworks.test.ts.
 *
 * Usage: node scripts/install/openai-frameworks.mjs     exit status 0 when they are installed, 1 when they could not be
 */
import { spawnSync } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';

const PACKAGES = ['langchain-openai==1.8.11', 'litellm==1.115.1'];

const folder = path.resolve(import.meta.dirname, '../../.heliotrope/openai-frameworks');
const python = path.join(folder, 'bin/python');
const stamp = path.join(folder, 'installed-versions');

/** @returns {string | undefined} a Python with the packages, if this script has installed them */
export const findFrameworksPython = () =>
  existsSync(stamp) && readFileSync(stamp, 'utf8') === PACKAGES.join(' ') ? python : undefined;

/** @type {(command: string, ...args: string[]) => boolean} */
const succeeds = (command, ...args) => spawnSync(command, args, { stdio: 'inherit' }).status === 0;

function install() {
  if (!succeeds('python3', '-m', 'venv', '--clear', folder)) return `python3 could not create ${folder}.`;
  if (!succeeds(python, '-m', 'pip', 'install', '--quiet', '--no-compile', ...PACKAGES))
    return `pip could not install ${PACKAGES.join(', ')}.`;
  writeFileSync(stamp, PACKAGES.join(' '));
  return undefined;
}

if (import.meta.main ?? process.argv[1] === import.meta.filename) {
  const problem = findFrameworksPython() === undefined ? install() : undefined;
  process.stdout.write(`${problem ?? `${PACKAGES.join(', ')}: ${python}`}\n`);
  process.exitCode = problem === undefined ? 0 : 1;
}
