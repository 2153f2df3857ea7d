/** Tests or times an engine in a child process, because a bad driver can crash or hang whatever uses it. */
import { fork } from 'node:child_process';
import path from 'node:path';
import type { Speeds } from '../../market/core/model/throughput.ts';
import { orUndefined } from '../../util/attempt.ts';
import { duration } from '../../util/format.ts';
import type { Selection } from './selection.ts';

export interface ProbeRequest {
  /** `check` compares a few steps with the CPU's, `compare` also their speed; `measure` times several model sizes. */
  readonly task: 'check' | 'compare' | 'measure';
  readonly selection: Selection;
  readonly threads: number;
}

export interface ProbeResult {
  /** Why the engine cannot be used. */
  readonly failure?: string | undefined;
  /** Speed relative to the embedded engine on the CPU. */
  readonly speedup?: number | undefined;
  readonly speeds?: Speeds | undefined;
}

/** Covers the first import of PyTorch and the first compilation of GPU kernels, at low priority on a busy PC. */
const TIMEOUT_MS = { check: 900_000, compare: 900_000, measure: 1_200_000 } as const;
const MAX_FAILURE_CHARS = 300;

/** @returns a failure if the engine is wrong, crashes or hangs, or if `signal` aborts */
export function probeEngine(
  request: ProbeRequest,
  environment: NodeJS.ProcessEnv,
  signal?: AbortSignal,
  timeoutMs: number = TIMEOUT_MS[request.task],
): Promise<ProbeResult> {
  if (signal?.aborted) return Promise.resolve({ failure: 'it was stopped' });
  const child = fork(new URL(`./probe-process${path.extname(import.meta.url)}`, import.meta.url), {
    execArgv: ['--disable-warning=ExperimentalWarning'],
    env: environment,
    stdio: ['ignore', 'ignore', 'ignore', 'ipc'],
    // A process group of its own lets a hung Python be killed with it. On Windows, Python ends with its parent.
    detached: process.platform !== 'win32',
    // `fork` passes this on to `spawn`, though its type omits it. A service would otherwise open a console window.
    ...{ windowsHide: true },
  });
  const { promise, resolve } = Promise.withResolvers<ProbeResult>();
  const stop = (): void => resolve({ failure: 'it was stopped' });
  const timer = setTimeout(resolve, timeoutMs, { failure: `it did not finish in ${duration(timeoutMs / 1000)}` });
  signal?.addEventListener('abort', stop);
  child.once('message', ({ failure, ...result }: ProbeResult) =>
    resolve(failure === undefined ? result : { failure: asClause(failure) }),
  );
  child.on('error', (error) => resolve({ failure: `it could not start: ${error.message}` }));
  child.once('close', (code, killedBy) => resolve({ failure: `it crashed (${killedBy ?? `exit code ${code}`})` }));
  // A failed send means that the child has exited, which is reported above.
  child.send(request, () => {});
  return promise.finally(() => {
    clearTimeout(timer);
    signal?.removeEventListener('abort', stop);
    if (process.platform === 'win32') child.kill('SIGKILL');
    else if (child.pid !== undefined) orUndefined(() => process.kill(-child.pid!, 'SIGKILL'));
  });
}

const asClause = (text: string): string =>
  text
    .replace(/\s+/g, ' ')
    .slice(0, MAX_FAILURE_CHARS)
    .replace(/[\s.]+$/, '');
