import type { Safetensors } from '../../ml/tensor/safetensors.ts';
import type { SafetensorsLayout } from '../../ml/tensor/safetensors-layout.ts';

/** Storage for an island's checkpoints: a folder on disk, or OPFS in a browser. */
export interface IslandCheckpointStore {
  names(): Promise<readonly string[]>;
  /** Writes a file atomically, in chunks. A chunk is valid only until the next one is read. */
  write(name: string, file: SafetensorsLayout): Promise<void>;
  /** @throws HelioError HELIO-3001 if the file is corrupt */
  open(name: string): Promise<Safetensors>;
  remove(name: string): Promise<void>;
}
