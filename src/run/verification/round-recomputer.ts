import { existsSync, rmSync } from 'node:fs';
import { open, rename } from 'node:fs/promises';
import path from 'node:path';
import type { SubmittedWork } from '../../coordinator/server/work-checks.ts';
import type { Assignment } from '../../island/core/trainer-interface.ts';
import { decodeFloats } from '../../protocol/frame.ts';
import { makeFolder } from '../../util/files.ts';
import { ThreadClient } from '../../util/threads.ts';
import { frozenFile } from '../prepare/parameters.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';
import type { Claimed, Judgement } from './judge.ts';

export interface RecomputedRun {
  readonly run: string;
  readonly prepared: PreparedRun;
  /** Folder for the tokenized data and the base model, kept until verification ends. */
  readonly folder: string;
  readonly threads: number;
}

/**
 * Recomputes island rounds in a worker thread, with the same data order, the coordinator's parameters and the optimizer
 * state that the island revealed.
 */
export class RoundRecomputer {
  readonly #run: RecomputedRun;
  #thread: ThreadClient | undefined;

  constructor(run: RecomputedRun) {
    this.#run = run;
  }

  /** @throws HelioError HELIO-4004 if no training could have produced this optimizer state */
  async repeat(
    { island, device, shard, steps, tokens, update, work, parameters }: SubmittedWork,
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

  /** Stops the idle thread to free its memory. @param isOver also deletes the temporary files */
  async rest(isOver = false): Promise<void> {
    const thread = this.#thread;
    this.#thread = undefined;
    await thread?.end();
    if (isOver) rmSync(this.#run.folder, { recursive: true, force: true });
  }
}

/** Writes the frozen base weights to one file, once and in chunks, so that the run is not blocked. */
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
