/** Finds programs that the checks need, and installs missing ones from conda-forge where micromamba is available. */
import { spawnSync } from 'node:child_process';
import path from 'node:path';

/** @type {(command: string, ...args: string[]) => boolean} */
export const succeeds = (command, ...args) => spawnSync(command, args, { stdio: 'ignore' }).status === 0;

/** @type {(name: string) => string} */
const prefixOf = (name) => path.resolve(import.meta.dirname, '../../.heliotrope', name);

/** Where `installFromConda` puts a program. @type {(name: string) => string} */
export const condaProgram = (name) => path.join(prefixOf(name), 'bin', name);

/** @type {(name: string) => boolean} */
export const installFromConda = (name) =>
  succeeds('micromamba', 'create', '--yes', '--prefix', prefixOf(name), '--channel', 'conda-forge', name);
