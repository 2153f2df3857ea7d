import { readFileSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { type PolicyMemory, policyMemorySchema } from '../../energy/policy/index.ts';
import type { OperatorStanding } from '../../energy/sources/grid-operator.ts';
import type { Governor } from '../../island/features/energy/governor.ts';
import { standingSchema } from '../../protocol/standing.ts';
import { writeWhole } from '../../util/files.ts';

/** Without news they are written so often: a disk is no display. */
const WRITE_MS = 60_000;

const shownSchema = z.object({
  site: z.string().max(63),
  /** The file by which it lives; null where it has none. Islands of earlier versions did not say. */
  siteFile: z.string().nullable().default(null),
  /** The run that its island takes part in, by the run's identity, and the island's name there. */
  part: z.object({ run: z.string(), island: z.string() }).nullable().default(null),
  atMs: z.number().min(0).max(8.64e15),
  standing: standingSchema,
  powerW: z.number().min(0).max(1e9),
  /** How many quantities are measured. */
  meters: z.int().min(0).default(0),
  /** The island's process has exited. One that was killed cannot say so. */
  hasEnded: z.boolean().optional(),
  gridOperator: z.object({ isHeard: z.boolean(), problem: z.string().max(2_000).nullable() }).optional(),
});
export type HomeStanding = z.output<typeof shownSchema>;

/** It is written once a minute at least: older is of an island that has ended. */
const RUNNING_MS = 150_000;
export const isRunning = ({ atMs }: Pick<HomeStanding, 'atMs'>, nowMs: number): boolean =>
  Math.abs(nowMs - atMs) < RUNNING_MS;

const standingIn = (folder: string): string => path.join(folder, 'standing.json');

/** What the island of this machine's home last said of itself. @returns undefined where none has run here, or its file is damaged */
export function readStanding(folder: string): HomeStanding | undefined {
  try {
    return shownSchema.parse(JSON.parse(readFileSync(standingIn(folder), 'utf8')));
  } catch {
    return undefined;
  }
}

/** What a site shows of itself to `heliotrope status` and to its run's page, and what its policy remembers over a restart. */
export class StandingFile {
  readonly #folder: string;
  readonly #site: Pick<HomeStanding, 'site' | 'siteFile'>;
  #wroteMs = Number.NEGATIVE_INFINITY;
  #news = '';

  constructor(folder: string, site: Pick<HomeStanding, 'site' | 'siteFile'>) {
    this.#folder = folder;
    this.#site = site;
  }

  /** @throws HelioError HELIO-3002 to 3004; it is written the next time */
  write(
    { decision: { standing, powerW }, memory }: Governor,
    now: Pick<HomeStanding, 'meters' | 'part'> & { readonly gridOperator: OperatorStanding | undefined },
    nowMs: number,
  ): void {
    const { gridOperator, part } = now;
    const news = `${standing.state} ${standing.reason} ${standing.next?.atS} ${memory.startsMs.join()} ${gridOperator?.problem} ${part?.run} ${part?.island}`;
    if (news === this.#news && Math.abs(nowMs - this.#wroteMs) < WRITE_MS) return;
    const shown: HomeStanding = { ...this.#site, ...now, atMs: nowMs, standing, powerW };
    writeWhole(standingIn(this.#folder), `${JSON.stringify(shown)}\n`);
    writeWhole(memoryIn(this.#folder), `${JSON.stringify(memory)}\n`);
    this.#news = news;
    this.#wroteMs = nowMs;
  }

  /** Records that the island has exited, so that `status` does not report it as training. @throws HelioError as `write` */
  end(nowMs: number): void {
    const last = readStanding(this.#folder);
    if (last !== undefined)
      writeWhole(standingIn(this.#folder), `${JSON.stringify({ ...last, atMs: nowMs, hasEnded: true })}\n`);
  }
}

/** @returns undefined where there is none, or none that a policy can go on from; that is then said */
export function readMemory(folder: string, say: (sentence: string) => void): PolicyMemory | undefined {
  const file = memoryIn(folder);
  let text: string;
  try {
    text = readFileSync(file, 'utf8');
  } catch {
    return undefined;
  }
  try {
    return policyMemorySchema.parse(JSON.parse(text));
  } catch {
    say(`${file} is damaged, and left out: delays and least times begin anew.`);
    return undefined;
  }
}

const memoryIn = (folder: string): string => path.join(folder, 'memory.json');
