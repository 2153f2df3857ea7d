import { readFileSync } from 'node:fs';
import { z } from 'zod';
import { recover } from '../../coordinator/recovery.ts';
import type { History } from '../../coordinator/store/run-store.ts';
import { HelioError } from '../../util/errors.ts';

/** A run's history in an untrusted archive. Its schema is validated, and its events must replay to its merges. */

const count = z.int().min(0);
const hash = z.string().regex(/^[0-9a-f]{64}$/);
const name = z.string().min(1).max(64);
const contribution = z.looseObject({
  island: name,
  key: z.string().max(200),
  round: count,
  steps: count,
  tokens: count,
  weight: z.number().min(0),
  sha256: z.string().max(64),
});
const historySchema = z.object({
  checkpoint: z
    .object({
      id: name,
      seq: count,
      state: z.looseObject({}),
      blobs: z.record(z.string().regex(/^[a-z0-9.-]{1,64}$/i), hash),
      islandsSaved: z.boolean().default(true),
      missing: z.array(name).default([]),
    })
    .optional(),
  events: z.array(z.object({ seq: count, atMs: z.number(), event: z.looseObject({ kind: z.string() }) })),
  merges: z.array(
    z.object({
      seq: count,
      fragment: count,
      version: count,
      blob: hash,
      what: z
        .object({ contributions: z.array(contribution), runStep: count, progress: z.number(), nextStep: count })
        .nullable()
        .default(null),
    }),
  ),
  sessions: z.array(z.object({ seq: count, settings: z.looseObject({}) })).min(1),
});

/** @throws HelioError HELIO-3001 if the history is malformed or does not replay to the recorded merges */
export function readHistory(file: string): History {
  const invalid = (why: string): HelioError =>
    new HelioError(
      'HELIO-3001',
      `The archive is not an exported run: its history ${why}.`,
      'Pass the complete file that `heliotrope runs export` wrote.',
    );
  let json: unknown;
  try {
    json = JSON.parse(readFileSync(file, 'utf8'));
  } catch {
    throw invalid('is not JSON');
  }
  const { data, error } = historySchema.safeParse(json);
  if (error !== undefined) throw invalid(`is malformed: ${z.prettifyError(error).slice(0, 500)}`);
  const history = data as unknown as History;
  try {
    recover(history);
  } catch (cause) {
    // Events are only loosely validated, so the state machine may throw any error.
    throw invalid(`cannot be replayed: ${cause instanceof HelioError ? cause.what : 'it contains invalid events'}`);
  }
  return history;
}

/**
 * Appends an event that clears the islands' keys, so that their names can be reused at the new host. Events that a
 * replay would skip are dropped first.
 */
export function withoutKeys(history: History): History {
  const recovery = recover(history);
  if (recovery === undefined) return history;
  const events = history.events.filter(({ seq }) => seq <= recovery.seq);
  const event = { kind: 'keys-forgotten' } as const;
  return { ...history, events: [...events, { seq: recovery.seq + 1, atMs: events.at(-1)?.atMs ?? 0, event }] };
}

export const blobsOf = ({ checkpoint, merges }: History): ReadonlySet<string> =>
  new Set([...Object.values(checkpoint?.blobs ?? {}), ...merges.map(({ blob }) => blob)]);
