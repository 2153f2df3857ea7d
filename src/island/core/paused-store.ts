import type { Bytes } from '../../util/floats.ts';

/** The model and optimizer state of a run that has paused on this machine. They outlive the island's process. */
export interface PausedStore {
  /** The content hash of the stored model; undefined if nothing is stored. */
  readonly modelHash: string | undefined;
  /** Replaces the stored state. @param model the global parameters, in float32 */
  write(model: Bytes, optimizer: Uint8Array): Promise<void>;
  /** @returns undefined if the file is missing or damaged */
  optimizer(): Promise<Uint8Array<ArrayBuffer> | undefined>;
  remove(): void;
}
