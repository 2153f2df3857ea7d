import path from 'node:path';
import { isLoopback } from '../../exchange/net/address.ts';
import { unlessDamaged } from '../../util/json-file.ts';
import { runArgument } from '../../util/run-argument.ts';
import { readHosting } from './hosting-file.ts';
import { hasLocalIslands } from './local-islands.ts';

export function resumeCommand(folder: string): string {
  const hosting = unlessDamaged(() => readHosting(folder));
  // A multi-run host resumes its live runs when it restarts, and knows the others by name.
  if (hosting !== undefined)
    return hosting.stage === 'live' ? 'heliotrope serve' : `heliotrope runs resume ${path.basename(folder)}`;
  // A run with local islands is resumed with `train`, any other with `serve`.
  return `heliotrope ${hasLocalIslands(folder) ? 'train' : 'serve'} --resume ${runArgument(folder)}`;
}

/**
 * The command that makes a run's links work on other machines, where they now name a loopback address.
 * @param host the address on which the run listens. If that is not loopback, the machine has no network address to
 *   put in a link, or a loopback address was announced.
 */
export function openingCommand(folder: string, host = 'localhost'): string {
  const resume = unlessDamaged(() => readHosting(folder)) === undefined ? `--resume ${runArgument(folder)} ` : '';
  return `heliotrope serve ${resume}--host ${isLoopback(host) ? '0.0.0.0' : `${host} --announce ADDRESS`}`;
}
