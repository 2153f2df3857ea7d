import type { MemoryNeed } from '../../ml/engine/session.ts';
import { HelioError } from '../../util/errors.ts';
import { bytes } from '../../util/format.ts';

/** The address space of 32-bit WebAssembly. Browsers do not report how much of it they grant. */
const MAX_BYTES = 2 ** 32;

/** @throws HelioError HELIO-2003 for a model that is too large for any tab */
export function requireTabMemory({ task, allocatedBytes }: MemoryNeed): void {
  if (allocatedBytes <= MAX_BYTES) return;
  throw new HelioError(
    'HELIO-2003',
    `${task} needs at least ${bytes(allocatedBytes)} of memory, but a browser tab can use at most ${bytes(MAX_BYTES)}.`,
    'Install Heliotrope, and join with `heliotrope join`.',
  );
}
