import { existsSync } from 'node:fs';
import path from 'node:path';

/** The CLI's entry point, for child processes: TypeScript in a clone, JavaScript in an installed package. */
export const ENTRY: string = ['main.ts', 'main.js']
  .map((name) => path.resolve(import.meta.dirname, '../cli', name))
  .find((file) => existsSync(file))!;
