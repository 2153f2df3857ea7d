import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import path from 'node:path';
import { describeGpu } from '../../ml/accelerator/gpus/gpu.ts';
import { MIN_PYTHON } from '../../ml/accelerator/install/builds.ts';
import { oldPythonProblem } from '../../ml/accelerator/install/environment.ts';
import { MACHINE, selectEngine } from '../../ml/engine-choice/select-engine.ts';
import { describeSelection, type Selection } from '../../ml/engine-choice/selection.ts';
import type { Finding } from './finding.ts';

const FIX =
  'Update the graphics driver. For PyTorch, run `heliotrope pytorch install`, or `repair` if it is installed. Until then, islands use the engine below.';
const MISSING_PYTHON_FIX = 'Correct or unset HELIOTROPE_PYTHON.';
const OUTDATED_FIX = 'Run `heliotrope pytorch install`.';
const TIMEOUT_FIX = 'Close other programs, and run `heliotrope doctor` without --benchmark, which waits longer.';

function versionProblem(python: string): string | undefined {
  const { stdout } = spawnSync(python, ['--version'], { encoding: 'utf8', timeout: 10_000, windowsHide: true });
  const [version, minor] = /^Python 3\.(\d+)/.exec(stdout ?? '') ?? [];
  return Number(minor) < MIN_PYTHON ? `is ${version}, but 3.${MIN_PYTHON} or later is needed` : undefined;
}

/**
 * The GPUs and the PyTorch that were found, the result of each self-test, and the engine that `join` would choose.
 * @param deadline ends a self-test that hangs; no engine is chosen then
 */
export async function checkEngines(
  environment: NodeJS.ProcessEnv,
  deadline?: AbortSignal,
): Promise<{ readonly findings: readonly Finding[]; readonly selection: Selection | undefined }> {
  const gpus = await MACHINE.gpus(environment);
  const pytorch = MACHINE.findPytorch(environment);
  const findings: Finding[] = gpus.map((gpu) => ({
    name: 'GPU',
    ok: true,
    found: `${describeGpu(gpu)}${gpu.driver === undefined ? '' : `, driver ${gpu.driver}`}${gpu.problem === undefined ? '' : `; not used: ${gpu.problem}`}`,
  }));
  if (gpus.length === 0) findings.push({ name: 'GPU', ok: true, found: 'none found' });
  const build = pytorch?.installed?.build;
  const found = build === undefined ? pytorch?.python : `${build.version}, ${build.label}`;
  // A name without a folder is looked up on the PATH, by the self-test.
  const isMissing = pytorch?.source === 'own' && path.isAbsolute(pytorch.python) && !existsSync(pytorch.python);
  const problem = isMissing ? 'does not exist' : pytorch?.source === 'own' ? versionProblem(pytorch.python) : undefined;
  const fix = problem === undefined ? FIX : MISSING_PYTHON_FIX;
  const outdated = pytorch === undefined ? oldPythonProblem(environment) : undefined;
  if (problem !== undefined) findings.push({ name: 'PyTorch', ok: false, found: `${found} ${problem}`, fix });
  else if (outdated !== undefined) findings.push({ name: 'PyTorch', ok: false, found: outdated, fix: OUTDATED_FIX });
  else findings.push({ name: 'PyTorch', ok: true, found: found ?? 'not installed' });
  const note = (sentence: string, ok = true): void =>
    void findings.push({ name: 'Engine choice', ok, found: sentence, ...(ok ? {} : { fix }) });
  const [selection] = await selectEngine(
    {},
    {
      environment,
      threads: availableParallelism(),
      retests: true,
      say: () => {},
      explain: note,
      signal: deadline,
    },
    { ...MACHINE, gpus: async () => gpus },
  ).catch((error: unknown) => (deadline?.aborted === true ? [] : Promise.reject(error)));
  findings.push(
    selection === undefined
      ? { name: 'Engine', ok: false, found: 'a self-test did not finish in time', fix: TIMEOUT_FIX }
      : { name: 'Engine', ok: true, found: describeSelection(selection) },
  );
  return { findings, selection };
}
