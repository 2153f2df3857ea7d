/** Records which web services are failing, beside their cache, for `heliotrope status` and the provider's page. */
import { readdirSync, rmSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { orUndefined } from '../../util/attempt.ts';
import type { HelioError } from '../../util/errors.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { readRebuildable } from '../../util/json-file.ts';

const SUFFIX = '.failure.json';
const RENEW_MS = 60_000;
/** A source in use is asked every five minutes. An older note is of a process that has ended, or of a removed source. */
const VALID_MS = 7 * 60_000;

const noteSchema = z.object({ atMs: z.number(), message: z.string() });

/** The note of one service. A disk that cannot be written costs only the note. */
export class FailureNote {
  readonly #file: string;
  #last: z.output<typeof noteSchema> | undefined;

  constructor(cacheFolder: string, service: string) {
    this.#file = path.join(cacheFolder, `${service}${SUFFIX}`);
  }

  write({ message }: HelioError, atMs: number): void {
    if (this.#last?.message === message && Math.abs(atMs - this.#last.atMs) < RENEW_MS) return;
    this.#last = { atMs, message };
    orUndefined(() => writeFileAtomic(this.#file, JSON.stringify(this.#last)));
  }

  clear(): void {
    this.#last = undefined;
    orUndefined(() => rmSync(this.#file, { force: true }));
  }
}

/** The problem and remedy of each service that is failing now. */
export const readSourceFailures = (cacheFolder: string, nowMs: number): readonly string[] =>
  (orUndefined(() => readdirSync(cacheFolder)) ?? [])
    .filter((name) => name.endsWith(SUFFIX))
    .flatMap((name) => readRebuildable(path.join(cacheFolder, name), noteSchema) ?? [])
    .filter(({ atMs }) => Math.abs(nowMs - atMs) < VALID_MS)
    .map(({ message }) => message);
