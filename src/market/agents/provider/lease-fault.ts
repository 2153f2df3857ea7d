import { freeDiskBytes } from '../../../util/disk-space.ts';
import { sanitized } from '../../../util/terminal-text.ts';
import { type LeaseFault, MAX_FAULT_CHARS } from '../../core/model/health.ts';
import type { IslandExit } from './leased-island.ts';

/** Too little for an island's key, log and smallest checkpoint. */
const MIN_FREE_BYTES = 2 ** 20;
/** An absolute path or a URL, which may contain the owner's name or the address of a device in the home. */
const LOCATION = /(?<=^|[\s'"(])(?:[a-z]+:)?[\\/][^\s'")]+/gi;
const STACK_FRAME = /^ +at .*$/gm;

export const diskFault = (folder: string): LeaseFault | undefined =>
  freeDiskBytes(folder) < MIN_FREE_BYTES ? { what: "The machine's disk is full.", isOfMachine: true } : undefined;

/** The fault that the tenant sees for an island that keeps crashing, or refuses the model. */
export function crashFault(exit: IslandExit | undefined): LeaseFault {
  if (exit?.status == null)
    return { what: 'The training process kept being killed, as happens when memory runs out.', isOfMachine: false };
  const { status, hasRefusedModel: isOfModel = false } = exit;
  const output = exit.output.replace(STACK_FRAME, '').replace(LOCATION, '…').replace(/\s+/g, ' ');
  const what = isOfModel ? output : `The training process kept exiting with status ${status}. ${output}`;
  return {
    what: sanitized(what).slice(0, MAX_FAULT_CHARS).trim(),
    isOfMachine: false,
    ...(isOfModel && { isOfModel }),
  };
}
