/** The side of `process-pool.ts` that runs in each of its processes. */
import { writeFileSync } from 'node:fs';
import { flushCompileCache } from 'node:module';
import path from 'node:path';
import { Worker } from 'node:worker_threads';
import { orUndefined } from './attempt.ts';
import { type ErrorJson, HelioError } from './errors.ts';
import { SettingError } from './setting-error.ts';

export interface PoolRequest {
  readonly method: string;
  readonly args: readonly unknown[];
  /** The parent's, which may have changed since the process started. */
  readonly environment: NodeJS.ProcessEnv;
  readonly directory: string | undefined;
}

export interface Usage {
  readonly cpuS: number;
  readonly residentBytes: number;
}

type Outcome =
  | { readonly kind: 'ready' }
  | { readonly kind: 'result'; readonly value: unknown }
  | { readonly kind: 'error'; readonly error: ErrorJson; readonly keys: SettingError['keys'] | undefined }
  | { readonly kind: 'fault'; readonly stack: string };

export type PoolReply = Outcome & Usage;

function reply(outcome: Outcome): void {
  const { user, system } = process.cpuUsage();
  const usage = { cpuS: (user + system) / 1e6, residentBytes: process.memoryUsage.rss() };
  // Sending fails only if the parent has exited.
  process.send!({ ...outcome, ...usage } satisfies PoolReply, () => {});
}

function adopt({ environment, directory }: PoolRequest): void {
  for (const name of Object.keys(process.env)) if (!Object.hasOwn(environment, name)) delete process.env[name];
  Object.assign(process.env, environment);
  if (directory !== undefined) orUndefined(() => process.chdir(directory));
}

/** Runs the parent's calls on `target`. The process ends with its parent. */
export function answerPool(target: Readonly<Record<string, (...args: never[]) => unknown>>): void {
  new Worker(new URL(`./usage-thread${path.extname(import.meta.url)}`, import.meta.url)).unref();
  // If memory runs out, Linux then kills this process rather than its parent.
  orUndefined(() => writeFileSync('/proc/self/oom_score_adj', '1000', { flag: 'r+' }));
  // A terminal or a service manager signals all processes, and the parent may still need this one to shut down.
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => {});
  process.on('disconnect', () => process.exit());
  process.on('message', async (request: PoolRequest) => {
    try {
      adopt(request);
      reply({ kind: 'result', value: await target[request.method]!(...(request.args as never[])) });
    } catch (error) {
      if (error instanceof HelioError)
        reply({ kind: 'error', error: error.toJSON(), keys: error instanceof SettingError ? error.keys : undefined });
      else reply({ kind: 'fault', stack: error instanceof Error ? (error.stack ?? error.message) : String(error) });
    }
  });
  reply({ kind: 'ready' });
  flushCompileCache();
  if (!process.connected) process.exit();
}
