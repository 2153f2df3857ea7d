/** How other commands find the provider's page while it runs, and sign in to it. */
import { rmSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { writeFileAtomic } from '../../util/files.ts';
import { readRebuildable } from '../../util/json-file.ts';
import type { HomeResponse } from './types.ts';

const addressSchema = z.object({ port: z.int().min(1).max(65_535), token: z.string(), isOnNetwork: z.boolean() });
export type PageAddress = z.output<typeof addressSchema>;

const TIMEOUT_MS = 10_000;
const fileIn = (folder: string): string => path.join(folder, 'page.json');

export const readPageAddress = (folder: string): PageAddress | undefined =>
  readRebuildable(fileIn(folder), addressSchema);

/** @param address undefined when the page stops */
export function writePageAddress(folder: string, address: PageAddress | undefined): void {
  if (address === undefined) rmSync(fileIn(folder), { force: true });
  else writeFileAtomic(fileIn(folder), `${JSON.stringify(address)}\n`, 0o600);
}

/** The page's current state; undefined if the page is not running. */
export async function askPage(folder: string): Promise<HomeResponse | undefined> {
  const address = readPageAddress(folder);
  if (address === undefined) return undefined;
  try {
    const response = await fetch(`http://127.0.0.1:${address.port}/v1/home`, {
      headers: { authorization: `Bearer ${address.token}` },
      signal: AbortSignal.timeout(TIMEOUT_MS),
    });
    return response.ok ? ((await response.json()) as HomeResponse) : undefined;
  } catch {
    return undefined;
  }
}
