/**
 * Finds Ollama for the Modelfile test, and installs conda-forge's CPU build if it is missing.
 *
 * Usage: node scripts/install/ollama.mjs     exit status 0 if it is available, otherwise 1
 */
import { existsSync } from 'node:fs';
import path from 'node:path';
import { condaProgram, succeeds } from './conda.mjs';

/** The path of the executable. HELIOTROPE_OLLAMA overrides it. */
export function findOllama() {
  return [process.env.HELIOTROPE_OLLAMA, condaProgram('ollama')].find((file) => file && existsSync(file));
}

if (import.meta.main ?? process.argv[1] === import.meta.filename) {
  const prefix = path.resolve(condaProgram('ollama'), '../..');
  if (findOllama() === undefined)
    succeeds('micromamba', 'create', '--yes', '--prefix', prefix, '--channel', 'conda-forge', 'ollama=0.24=cpu*');
  const found = findOllama();
  process.stdout.write(
    found === undefined
      ? 'No Ollama: its test is skipped. Install micromamba, or set HELIOTROPE_OLLAMA to its path.\n'
      : `Ollama: ${found}\n`,
  );
  process.exitCode = found === undefined ? 1 : 0;
}
