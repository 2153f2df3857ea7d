/** `order.json`: the requirements that a run on the market was given as options. They also apply after a resume. */
import path from 'node:path';
import { z } from 'zod';
import { PREFERENCES } from '../../exchange/protocol/run-file/market.ts';
import type { Conditions } from '../../market/agents/tenant/requirements.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { readRecord, withFields } from '../../util/json-file.ts';

const conditionsSchema = z
  .object({
    maxCarbon: z.number(),
    maxPrice: z.string(),
    prefer: z.enum(PREFERENCES),
    minSpeed: z.number(),
    minUplink: z.number(),
    minReliability: z.number(),
    gpu: z.array(z.string()),
    minGpuMemory: z.number(),
    region: z.array(z.string()),
    attribute: z.record(z.string(), z.string()),
    signedBy: z.array(z.string()),
    hours: z.string(),
    // The market validates these requirements of `--sdl`.
    machines: withFields<Conditions['machines']>(z.object({})),
  })
  .partial();

const fileIn = (folder: string): string => path.join(folder, 'order.json');

export const storeConditions = (folder: string, options: Conditions): void =>
  writeFileAtomic(fileIn(folder), `${JSON.stringify(conditionsSchema.parse(options), null, 2)}\n`);

/** Adds a run's stored requirements to the options, which take precedence. @throws DamagedFileError */
export function withStoredConditions<T extends Conditions>(folder: string, options: T, say: (text: string) => void): T {
  const file = fileIn(folder);
  const stored = readRecord(file, conditionsSchema, 'Delete it, and repeat the requirements as options.') ?? {};
  const kept = Object.entries(stored).filter(([key]) => options[key as keyof Conditions] === undefined);
  if (kept.length > 0) say(`the order keeps these requirements from ${file}: ${kept.map(([key]) => key).join(', ')}`);
  return { ...options, ...Object.fromEntries(kept) };
}
