import { constants, existsSync, rmSync } from 'node:fs';
import { open, readFile } from 'node:fs/promises';
import path from 'node:path';
import { z } from 'zod';
import type { Commitment } from '../../../../exchange/protocol/step-checks.ts';
import { makeFolder, writeFileAtomic } from '../../../../util/files.ts';
import { readRecord, withFields } from '../../../../util/json-file.ts';
import { renamePathAsync } from '../../../../util/platform/files.ts';

/** Everything that a check needs besides the island's answer. */
export interface Challenge {
  readonly id: string;
  readonly key: string;
  readonly island: string;
  readonly shard: number;
  readonly commitment: Commitment;
  /** The version that a step's round started from, at the sampled indices and at those of `secretSeed`. */
  readonly start?: {
    readonly sample: readonly number[];
    readonly secret: readonly number[];
    readonly secretSeed: number;
  };
}

const challengeSchema = withFields<Challenge>(z.object({ id: z.string(), key: z.string(), commitment: z.object({}) }));

type Name = Pick<Challenge, 'key' | 'id'>;

/** The challenges and complete answers, pending or kept as evidence, relative to a run's folder. They never change. */
export const isCheckFile = (file: string): boolean => /^(checks|evidence)\/[0-9a-f-]+\.(json|answer)$/.test(file);

/** Written with the check files of another host, which may have received answers after it had copied them. */
export const REPLICA_MARK = 'checks/replica';

/** Challenges and their answers on disk, so that a long queue needs no memory and survives a restart. */
export class CheckFiles {
  readonly #folder: string;

  /** @param folder the run's */
  constructor(folder: string) {
    this.#folder = folder;
  }

  write(challenge: Challenge): void {
    writeFileAtomic(this.#fileOf(challenge, 'json'), JSON.stringify(challenge));
  }

  has(name: Name, suffix: 'json' | 'answer' = 'json'): boolean {
    return existsSync(this.#fileOf(name, suffix));
  }

  get isReplica(): boolean {
    return existsSync(path.join(this.#folder, REPLICA_MARK));
  }

  adoptReplica(): void {
    rmSync(path.join(this.#folder, REPLICA_MARK), { force: true });
  }

  read(name: Name): Challenge | undefined {
    return readRecord(this.#fileOf(name, 'json'), challengeSchema);
  }

  /** @param totalBytes set for the part that completes the answer, which is then synced and gets its name */
  async writePart(name: Name, offset: number, part: Uint8Array, totalBytes?: number): Promise<void> {
    const file = await open(this.#fileOf(name, 'part'), constants.O_WRONLY | constants.O_CREAT);
    try {
      for (let at = 0; at < part.length;)
        at += (await file.write(part, at, part.length - at, offset + at)).bytesWritten;
      if (totalBytes === undefined) return;
      await file.truncate(totalBytes);
      await file.sync();
    } finally {
      await file.close();
    }
    await renamePathAsync(this.#fileOf(name, 'part'), this.#fileOf(name, 'answer'));
  }

  readAnswer(name: Name): Promise<Uint8Array> {
    return readFile(this.#fileOf(name, 'answer'));
  }

  remove(name: Name): void {
    for (const suffix of ['json', 'part', 'answer']) rmSync(this.#fileOf(name, suffix), { force: true });
  }

  /** Keeps a failed check beyond the end of the run. @returns its files, relative to the run's folder */
  async keepAsEvidence(name: Name): Promise<string> {
    makeFolder(path.join(this.#folder, 'evidence'));
    for (const suffix of ['json', 'answer'])
      if (existsSync(this.#fileOf(name, suffix)))
        await renamePathAsync(this.#fileOf(name, suffix), path.join(this.#folder, 'evidence', `${name.id}.${suffix}`));
    return `evidence/${name.id}.*`;
  }

  #fileOf({ key, id }: Name, suffix: string): string {
    return path.join(this.#folder, 'checks', `${id}-${Buffer.from(key).toString('hex', 0, 12)}.${suffix}`);
  }
}
