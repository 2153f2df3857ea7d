import path from 'node:path';
import { makeFolder, writeWhole } from '../../util/files.ts';
import { readJson } from '../folder/run-folder.ts';
import type { Served } from './addresses.ts';

/** Where the host of a folder of runs listens, for commands on this machine. */
export type HostAddress = Pick<Served, 'listens' | 'secure' | 'certificate'>;

/** What is the host's, and of no run. */
export const hostFolder = (runs: string): string => path.join(runs, '.host');

/** @param folder of the host, or of its market */
export function writeHostAddress(folder: string, { listens, secure, certificate }: HostAddress): void {
  makeFolder(folder);
  writeWhole(path.join(folder, 'address.json'), `${JSON.stringify({ listens, secure, certificate })}\n`);
}

/** Undefined where there was never one. */
export const readHostAddress = (folder: string): HostAddress | undefined =>
  readJson<HostAddress>(path.join(folder, 'address.json'));
