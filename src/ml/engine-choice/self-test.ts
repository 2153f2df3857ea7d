/** Caches self-test results in the state folder, so that only the first start on a machine waits for them. */
import { createHash } from 'node:crypto';
import { globSync, statSync } from 'node:fs';
import { cpus, release } from 'node:os';
import path from 'node:path';
import { z } from 'zod';
import { orUndefined } from '../../util/attempt.ts';
import { makeFolder, writeFileAtomic } from '../../util/files.ts';
import { readRebuildable } from '../../util/json-file.ts';
import { VERSION } from '../../util/package.ts';
import { stateFolder } from '../../util/state-folder.ts';
import type { Gpu } from '../accelerator/gpus/gpu.ts';
import { type ProbeRequest, type ProbeResult, probeEngine } from './probe.ts';
import { describeSelection } from './selection.ts';

export interface SelfTestContext {
  readonly environment: NodeJS.ProcessEnv;
  readonly say: (sentence: string) => void;
  readonly signal?: AbortSignal | undefined;
  /** Ignores cached results. */
  readonly retests?: boolean;
}

export const selfTestFolder = (environment: NodeJS.ProcessEnv): string =>
  path.join(stateFolder(environment), 'self-tests');

const entrySchema = z.object({ atMs: z.number(), failure: z.string().optional(), speedup: z.number().optional() });

const HOUR_MS = 3_600_000;
/** A failure expires soon, because its cause may pass, such as a game that fills the GPU's memory. */
const VALID_MS = { passed: 30 * 24 * HOUR_MS, failed: HOUR_MS } as const;

/** When the packages of a Python last changed. It stands for PyTorch's version, which takes seconds to ask for. */
function packagesChangedMs(python: string): readonly number[] {
  const root = path.resolve(python, '..', '..');
  const folders = orUndefined(() => globSync(['lib/python*/site-packages', 'Lib/site-packages'], { cwd: root })) ?? [];
  return folders.map((folder) => statSync(path.join(root, folder), { throwIfNoEntry: false })?.mtimeMs ?? 0);
}

/** Runs the self-test, unless it has a result for the same devices, drivers and software. */
export async function selfTest(
  request: ProbeRequest,
  gpus: readonly Gpu[],
  { environment, say, signal, retests = false }: SelfTestContext,
  probe = probeEngine,
): Promise<ProbeResult> {
  const { task, selection, threads } = request;
  const { device, pytorch } = selection;
  const software = [VERSION, release(), pytorch && packagesChangedMs(pytorch.python)];
  const fileOf = (kind: ProbeRequest['task']): string => {
    const subject = [kind, device, pytorch, gpus, software, kind === 'compare' && [cpus()[0]?.model, threads]];
    const key = createHash('sha256').update(JSON.stringify(subject)).digest('hex').slice(0, 24);
    return path.join(selfTestFolder(environment), `${key}.json`);
  };
  const known = readRebuildable(fileOf(task), entrySchema);
  // A failure of an engine that the user named ends the command, and the user tries again after fixing its cause.
  if (known !== undefined && !retests && (known.failure === undefined || selection.mayFallBack)) {
    const { atMs, ...result } = known;
    if (Math.abs(Date.now() - atMs) < VALID_MS[known.failure === undefined ? 'passed' : 'failed']) return result;
  }
  say(`testing ${describeSelection(selection)}`);
  const result = await probe(request, environment, signal);
  signal?.throwIfAborted();
  // With a read-only state folder, the test is repeated at each start.
  orUndefined(() => {
    const atMs = Date.now();
    makeFolder(selfTestFolder(environment));
    writeFileAtomic(fileOf(task), JSON.stringify({ atMs, ...result }));
    // A comparison includes the check, which an island asks for once it learns that its run needs this engine.
    if (task === 'compare' && result.failure === undefined) writeFileAtomic(fileOf('check'), JSON.stringify({ atMs }));
  });
  return result;
}
