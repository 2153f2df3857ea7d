import { cpSync, readdirSync, symlinkSync } from 'node:fs';
import path from 'node:path';
import { writeForwarding } from '../../scripts/forwarding.mjs';
import { ROOT } from './releases.ts';

/** Fills an empty folder with the checkout as `npm pack` sees it, with forwarding modules at the released paths. */
export function copyAsPacked(folder: string): void {
  for (const name of readdirSync(ROOT))
    if (name === 'src' || name === 'package.json')
      cpSync(path.join(ROOT, name), path.join(folder, name), { recursive: true });
    else symlinkSync(path.join(ROOT, name), path.join(folder, name), 'junction');
  writeForwarding(folder);
}
