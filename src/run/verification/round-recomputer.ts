import { existsSync, rmSync } from 'node:fs';
import { open, rename } from 'node:fs/promises';
import path from 'node:path';
import type { HandedInWork } from '../../coordinator/server/work-checks.ts';
import type { Assignment } from '../../island/core/trainer-interface.ts';
import { decodeFloats } from '../../protocol/frame.ts';
import { makeFolder } from '../../util/files.ts';
import { ThreadClient } from '../../util/threads.ts';
import { frozenFile, type PreparedRun } from '../prepare/prepare-run.ts';
import type { Claimed, Judgement } from './judge.ts';

export interface RepeatedRun {
  readonly run: string;
  readonly prepared: PreparedRun;
  /** For tokens, and a base, as long as the run has checks. */
  readonly folder: string;
  readonly threads: number;
}

/** Computes rounds of islands again, in a thread of its own: the same data in the same order, from what the coordinator knows and the moments that the island has shown. */
export class RoundRepeater {
  readonly #run: RepeatedRun;
  #thread: ThreadClient | undefined;

  constructor(run: RepeatedRun) {
    this.#run = run;
  }

  /** @throws HelioError HELIO-4004 when no training leads to such moments */
  async repeat(
    { island, device, shard, steps, tokens, update, work, parameters }: HandedInWork,
    moments: Uint8Array,
  ): Promise<Judgement> {
    const { run, prepared, folder, threads } = this.#run;
    const { job, dataFolder, preparation, fragments } = prepared;
    const access = { kind: 'shared', data: job.data, folder: dataFolder } as const;
    const assignment: Assignment = {
      run,
      job,
      fragments,
      island,
      data: { access, offer: { kind: 'private' }, shard, evaluates: false },
      preparation: JSON.stringify(preparation),
      base: await baseOf(prepared, folder),
      threads,
      device: 'cpu',
      stateFolder: folder,
    };
    const global = decodeFloats((await parameters).payload);
    const claimed: Claimed = { device, steps, tokens, update, work };
    this.#thread ??= new ThreadClient(new URL('./recompute-thread', import.meta.url), 'checking');
    return this.#thread.call('repeat', [assignment, global, claimed, moments]);
  }

  /** Nothing is to be done for now: its memory is free. @param isOver nothing will be any more */
  async rest(isOver = false): Promise<void> {
    const thread = this.#thread;
    this.#thread = undefined;
    await thread?.end();
    if (isOver) rmSync(this.#run.folder, { recursive: true, force: true });
  }
}

/** Frozen weights under adapters, as one file: written once, and piece by piece, as the run goes on meanwhile. */
async function baseOf(prepared: PreparedRun, folder: string): Promise<Assignment['base']> {
  const frozen = frozenFile(prepared);
  if (frozen === null) return null;
  const file = path.join(folder, 'base.safetensors');
  if (existsSync(file)) return { file };
  makeFolder(folder);
  const target = await open(`${file}.tmp`, 'w');
  try {
    for (const piece of frozen.pieces()) await target.writeFile(piece);
  } finally {
    await target.close();
  }
  await rename(`${file}.tmp`, file);
  return { file };
}
