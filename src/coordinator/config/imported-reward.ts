import { stringify } from 'yaml';
import { runsCode } from '../../exchange/protocol/run-file/rl.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { writeRunFile } from './run-file.ts';

/** An archive may come from anyone, so a reward that runs code becomes a comment until the operator restores it. */
export function disableCodeReward(job: Job, runFile: string): void {
  if (!runsCode(job)) return;
  const { reward, ...rl } = job.rl!;
  const note = `This imported reward runs code. If you trust it, add it under rl before you resume.\n${stringify({ reward })}`;
  const comment = note.trimEnd().split(/\r\n?|\n/);
  writeFileAtomic(runFile, `${writeRunFile({ ...job, rl })}${comment.map((line) => `# ${line}\n`).join('')}`);
}
