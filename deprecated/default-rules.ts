/** Parts of `resolve` (src/config/resolve.ts), which earlier releases exported one by one. */
import { optimizerDefault } from '../src/config/defaults/inner-defaults.ts';
import { mergingOf } from '../src/config/defaults/outer-defaults.ts';
import { resolveJob } from '../src/config/run-file.ts';
import type { Job, RunFile } from '../src/protocol/run-file/run-file.ts';

/** @deprecated Use `resolveJob`. */
export const optimizerOf = (file: RunFile): Job['inner']['optimizer'] =>
  (optimizerDefault(file, {}).values as Job['inner']).optimizer;

/** @deprecated Use `resolveJob`. */
export function resolveInner(
  file: RunFile,
  twoBits: { readonly innerSteps: number } | undefined,
  baseWidth?: number,
  _isPretraining?: boolean,
) {
  const outer = { ...file.outer, ...(twoBits && { innerSteps: twoBits.innerSteps }) };
  return resolveJob({ ...file, outer }, 'run', { twoBits: twoBits !== undefined, baseWidth }).inner;
}

/** @deprecated Use `resolveJob`. */
export const resolveOuter = (file: RunFile, twoBits: boolean) => resolveJob(file, 'run', { twoBits }).outer;

const mergingIn = (file: RunFile) => mergingOf({ ...file, inner: { ...file.inner, optimizer: optimizerOf(file) } }, {});

/** @deprecated Use `resolveJob`. */
export const suitsTwoBits = (file: RunFile): boolean => mergingIn(file).twoBits;

/** @deprecated Use `resolveJob`. */
export function shortRoundIntervals(file: RunFile, innerSteps: number) {
  const short = { ...file, outer: { innerSteps, ...file.outer } };
  const { evaluation, checkpoints } = resolveJob(short, 'run');
  return mergingIn(short).hasShortRounds ? { evaluation, checkpoints } : {};
}
