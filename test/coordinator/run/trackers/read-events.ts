import { execFile } from 'node:child_process';
import path from 'node:path';
import { promisify } from 'node:util';
import { findTensorBoardPython } from '../../../../scripts/install/tensorboard.mjs';

export const TENSORBOARD = findTensorBoardPython();

export interface Board {
  readonly scalars: Readonly<Record<string, readonly (readonly [step: number, value: number])[]>>;
  readonly hparams: Readonly<Record<string, number | string>>;
  readonly text: string;
}

/** What TensorBoard's own reader finds in a folder. */
export async function readEvents(folder: string): Promise<Board> {
  const script = path.join(import.meta.dirname, 'read_events.py');
  return JSON.parse((await promisify(execFile)(TENSORBOARD!, [script, folder])).stdout);
}
