/** The threads in which a merge worker's process merges its share of the slices. */

import { HelioError } from '../../../util/errors.ts';
import { duration } from '../../../util/format.ts';
import { ThreadClient } from '../../../util/threads.ts';
import { threadsFor } from '../../aggregation/merge-threads.ts';
import type { MergeWorker } from '../../aggregation/merge-worker.ts';
import { workerGroup } from '../../aggregation/worker-group.ts';
import type { Bucket } from './protocol.ts';

export interface ShareSetup {
  readonly bucket: Bucket;
  readonly environment: NodeJS.ProcessEnv;
  /** For optimizer state and pending uploads. */
  readonly folder: string;
  /** The number of values in the share. */
  readonly values: number;
}

export interface ShareListener {
  /** Silence after which a thread counts as hung. */
  readonly timeoutMs: number;
  say(sentence: string): void;
  /** A thread has ended or hangs, so the share is lost. Called before its calls fail. */
  onLost(why: string): void;
}

/** Each thread has two slices in flight, which may take 128 MiB each. */
const MAX_THREADS = 8;
const CHECKS_PER_TIMEOUT = 5;

export function openShare(setup: ShareSetup, listener: ShareListener): MergeWorker {
  const count = Math.min(MAX_THREADS, threadsFor(setup.values));
  return workerGroup(Array.from({ length: count }, () => startThread(setup, listener)));
}

function startThread(setup: ShareSetup, { timeoutMs, say, onLost }: ShareListener): MergeWorker {
  const thread = new ThreadClient(new URL('./share-thread', import.meta.url), 'merge', (notice) => say(String(notice)));
  let isEnded = false;
  /** Undefined while the thread starts, which on a busy machine may outlast a short timeout. */
  let silentChecks: number | undefined;
  const heard = (): void => {
    silentChecks = 0;
  };
  const lose = ({ message }: Error): void => void (isEnded || onLost(message));
  thread.call('open', [setup]).then(heard, lose);
  // The main thread sends the heartbeat, and must not do so for a thread that hangs, as on a failing disk.
  const timer = setInterval(() => {
    if (silentChecks === undefined) return;
    if (++silentChecks > CHECKS_PER_TIMEOUT) onLost(`a merge thread hung for ${duration(timeoutMs / 1000)}`);
    else thread.call('ping', []).then(heard, lose);
  }, timeoutMs / CHECKS_PER_TIMEOUT);
  return {
    call: <T>(method: string, args: readonly unknown[], handOver?: readonly ArrayBuffer[]): Promise<T> =>
      thread.call<T>('work', [method, args], handOver).catch((error: unknown) => {
        // An error that a method threw has lost its cause on the way.
        if (error instanceof HelioError && error.cause instanceof Error) lose(error);
        throw error;
      }),
    end(): Promise<void> {
      isEnded = true;
      clearInterval(timer);
      return thread.end();
    },
  };
}
