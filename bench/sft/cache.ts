import { createHash, randomUUID } from 'node:crypto';
import { mkdirSync, rmSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { writeFileAtomic } from '../../src/util/files.ts';
import { readRebuildable, withFields } from '../../src/util/json-file.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import { commitOf } from '../common/figure-cache.ts';
import { thisMachine } from '../common/machine.ts';

const CACHE = path.join(PACKAGE_FOLDER, '.heliotrope/sft');

/** A result, and the folder of its files. */
export type Stored<T> = T & { readonly folder: string };

/** Computes a part of a benchmark in an empty folder, unless it has finished before with these inputs on this CPU. */
export async function stored<T extends object>(
  part: string,
  inputs: unknown,
  compute: (folder: string) => T | Promise<T>,
  cache: string = CACHE,
): Promise<Stored<T>> {
  const hash = createHash('sha256').update(JSON.stringify([inputs, thisMachine().cpu]));
  const folder = path.join(cache, `${part}-${hash.digest('hex').slice(0, 12)}`);
  const file = path.join(folder, 'result.json');
  const read = (): T | undefined => readRebuildable(file, withFields<T>(z.object({})), console.error);
  if (read() === undefined) {
    rmSync(folder, { recursive: true, force: true });
    mkdirSync(folder, { recursive: true });
    writeFileAtomic(file, JSON.stringify(await compute(folder)));
  }
  return { ...read()!, folder };
}

/** An input for the parts that run Heliotrope, which changes with its sources. Prints what can be reused. */
export function sourceVersion(): string {
  const commit = commitOf();
  console.error(`Finished parts are reused. Delete ${CACHE} to measure again.`);
  if (commit === undefined) console.error("The sources have uncommitted changes, so Heliotrope's runs are repeated.");
  return commit ?? randomUUID();
}
