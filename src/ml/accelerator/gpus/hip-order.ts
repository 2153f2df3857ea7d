/**
 * Finds HIP's numbers for AMD GPUs where the system does not reveal them, as on Windows. HIP may list a Ryzen's
 * graphics first, and the card then fails even as `cuda:1`, unless the other GPU is hidden (ROCm/TheRock#3392).
 */
import { execFile } from 'node:child_process';
import type { Gpu } from './gpu.ts';

/** Reading a device's properties runs no kernel on it. */
const LIST_TARGETS = `
import torch
for index in range(torch.cuda.device_count()):
    print("target", torch.cuda.get_device_properties(index).gcnArchName)
`;
/** Covers the first import of PyTorch from a slow disk. */
const TIMEOUT_MS = 600_000;

/** The gfx target of each GPU that PyTorch sees, in HIP's order. Empty if Python fails; the self-test then says why. */
export function hipTargets(python: string, env: NodeJS.ProcessEnv, signal?: AbortSignal): Promise<readonly string[]> {
  const options = { env: { ...env, PYTHONSAFEPATH: '1' }, timeout: TIMEOUT_MS, windowsHide: true, signal };
  return new Promise((resolve) => {
    execFile(python, ['-c', LIST_TARGETS], options, (error, stdout) =>
      resolve(error === null ? [...stdout.matchAll(/^target (\w*)/gm)].map(([, target]) => target!) : []),
    );
  });
}

/**
 * Gives `gpus`, which have one target, their selectors. Cards that HIP does not list are left out, unless it lists none.
 * @param targets the result of {@link hipTargets} in `environment`
 */
export function inHipOrder(
  gpus: readonly Gpu[],
  targets: readonly string[],
  environment: NodeJS.ProcessEnv,
): readonly Gpu[] {
  // HIP numbered only the GPUs that the user has left visible, and our variable replaces the user's.
  const visible = (environment.HIP_VISIBLE_DEVICES ?? environment.CUDA_VISIBLE_DEVICES)?.split(',');
  const selectors = targets.flatMap((target, i) =>
    target === gpus[0]?.gfxTarget ? (visible?.[i]?.trim() ?? String(i)) : [],
  );
  return selectors.length === 0
    ? gpus
    : gpus.slice(0, selectors.length).map((gpu, i) => ({ ...gpu, selector: selectors[i] }));
}
