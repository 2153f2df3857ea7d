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

/** The fault that the tenant sees for an island that keeps crashing. */
export function crashFault(exit: IslandExit | undefined): LeaseFault {
  const what =
    exit?.status == null
      ? 'The training process kept being killed, as happens when memory runs out.'
      : `The training process kept exiting with status ${exit.status}. ${exit.output.replace(STACK_FRAME, '').replace(LOCATION, '…').replace(/\s+/g, ' ')}`;
  return { what: sanitized(what).slice(0, MAX_FAULT_CHARS).trim(), isOfMachine: false };
}
