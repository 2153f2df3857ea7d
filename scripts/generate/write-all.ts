/** Regenerates the schemas, the reference pages and the charts: `npm run generate`. */
import { execFileSync } from 'node:child_process';
import path from 'node:path';

for (const name of ['schema', 'reference', 'combinations', 'api-reference', 'gpu-table', 'charts'])
  execFileSync(process.execPath, [path.join(import.meta.dirname, `write-${name}.ts`)], { stdio: 'inherit' });
