/**
 * The one way by which a host reads what users send: run files, data, base models, class lists and forms. The calls of
 * `reader-process.ts` run in a pool of processes, so no input can stall or crash the host.
 */
import { type CallLimits, cancelledError, ProcessPool } from '../../util/process-pool.ts';
import type { ReaderCalls } from './reader-process.ts';

/** For the body of a request. The slowest valid one is a sweep of 64 large run files. */
const REQUEST: CallLimits = { cpuS: 60, wallS: 600, memoryBytes: 2 ** 30, isShort: true };
/** Data may have many gigabytes, and a base model may have to be downloaded. */
const DATA: CallLimits = { cpuS: 3_600, wallS: 3_600, isShort: false };
/** A run that starts has no request that waits for it, so its download may take long. */
const RUN: CallLimits = { ...DATA, wallS: 86_400 };

const CALLS: Readonly<Record<keyof ReaderCalls, readonly [input: string, limits: CallLimits]>> = {
  parse: ['the run file', REQUEST],
  checkTenantFile: ['the run file', REQUEST],
  sweep: ['the run file', REQUEST],
  keyWarnings: ['the run file', REQUEST],
  storedJob: ['the run file', REQUEST],
  takenJob: ['the run file', REQUEST],
  locate: ['the run file', REQUEST],
  classList: ['the class list', REQUEST],
  planImport: ['the class list', REQUEST],
  form: ['the form', REQUEST],
  hasPairs: ['the training file', REQUEST],
  predictTable: ['the table', { ...DATA, cpuS: 900 }],
  draft: ['the data', DATA],
  preview: ["the run's data or base model", DATA],
  inspect: ["the run's data or base model", DATA],
  resolve: ["the run's data or base model", DATA],
  submitted: ["the run's data or base model", RUN],
  resumedJob: ['the run file', RUN],
  prepare: ["the run's data or base model", RUN],
  prepareExternal: ["the run's weights", RUN],
  savePreparation: ["the run's tokenizer", RUN],
  workload: ["the run's data or base model", RUN],
  matchModel: ["the island's model", RUN],
};

const pool = new ProcessPool(new URL('./reader-process', import.meta.url));

/** Reads on behalf of one user or run, who can occupy only a few of the pool's processes. */
export class Reader {
  #isClosed = false;

  /**
   * @param signal skips the call if it aborts first, as when a page replaces its request
   * @throws HelioError the call's error, HELIO-1003 past a limit, or HELIO-3006 if too many calls are waiting
   */
  async call<Method extends keyof ReaderCalls>(
    method: Method,
    args: Parameters<ReaderCalls[Method]>,
    signal: AbortSignal = new AbortController().signal,
  ): Promise<Awaited<ReturnType<ReaderCalls[Method]>>> {
    if (this.#isClosed) throw cancelledError();
    const [input, limits] = CALLS[method];
    const result = await pool.run({ client: this, method, args, input, limits, signal });
    return result as Awaited<ReturnType<ReaderCalls[Method]>>;
  }

  /** Cancels all calls. */
  async close(): Promise<void> {
    this.#isClosed = true;
    await pool.cancel(this);
  }
}
