import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { REQUIREMENTS } from '../../exchange/protocol/run-file/requirements.ts';
import type { Capability } from '../../exchange/protocol/versions.ts';
import { findPytorch } from '../accelerator/install/environment.ts';
import type { EngineOptions } from './options.ts';
import { isEmbeddedCpu, type Selection } from './selection.ts';

/** The Python packages that a capability needs besides torch. */
const PACKAGES: Partial<Record<Capability, readonly string[]>> = {
  transformers: ['transformers', 'peft'],
  classifiers: ['transformers', 'accelerate'],
  nf4: ['bitsandbytes'],
  'router-loss': ['transformers', 'peft'],
};

/** Locates packages without importing them, which takes seconds. */
const FIND = 'import importlib.util as u, sys; print(*filter(u.find_spec, sys.argv[1:]))';
const FIND_TIMEOUT_MS = 60_000;

/** The Python packages with which PyTorch provides these capabilities. */
export const packagesFor = (capabilities: readonly Capability[]): string[] => [
  ...new Set(['torch', ...capabilities.flatMap((capability) => PACKAGES[capability] ?? [])]),
];

export function packagesOf(python: string, env: NodeJS.ProcessEnv): Promise<readonly string[]> {
  const args = ['-c', FIND, 'torch', ...Object.values(PACKAGES).flat()];
  return promisify(execFile)(python, args, { env, timeout: FIND_TIMEOUT_MS, windowsHide: true }).then(
    ({ stdout }) => stdout.split(/\s+/),
    () => [],
  );
}

/** The features that a provider's islands can train with what is installed. A leased island never installs anything. */
export async function offeredCapabilities(
  selection: Selection,
  { engine }: EngineOptions,
  environment: NodeJS.ProcessEnv,
  find = packagesOf,
): Promise<readonly Capability[]> {
  // A CPU island switches to PyTorch when a run needs it. A WebGPU island would lose the speed that it has offered.
  const maySwitch = isEmbeddedCpu(selection) && engine !== 'embedded';
  const python = selection.pytorch?.python ?? (maySwitch ? findPytorch(environment)?.python : undefined);
  const found = python === undefined ? [] : await find(python, environment);
  const offered = REQUIREMENTS.filter(
    ({ capability, needsPyTorch }) => !needsPyTorch || packagesFor([capability]).every((name) => found.includes(name)),
  ).map(({ capability }) => capability);
  // A tenant of 0.7.0 asks for this capability as well.
  return offered.includes('transformers') ? [...offered, 'any-model-type'] : offered;
}
