import { appendFileSync } from 'node:fs';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { disableCodeReward } from './imported-reward.ts';
import { writeRunFile } from './run-file.ts';

const MLFLOW_NOTE = '# This imported run logged to MLflow. To log to your server, add mlflow to reportTo.\n';
const PUBLISH_NOTE = '# This imported run was published. To publish it from this host, add `publish` again.\n';

/** An archive may come from anyone, so it cannot make the host run code, contact a tracker or publish. */
export function disableUntrustedSettings(job: Job, runFile: string): void {
  const { publish, ...local } = job;
  const hasMlflow = job.reportTo?.includes('mlflow') === true;
  if (!hasMlflow && publish === undefined) return disableCodeReward(job, runFile);
  if (hasMlflow) local.reportTo = job.reportTo?.filter((name) => name !== 'mlflow');
  writeFileAtomic(runFile, writeRunFile(local));
  disableCodeReward(local, runFile);
  appendFileSync(runFile, (hasMlflow ? MLFLOW_NOTE : '') + (publish === undefined ? '' : PUBLISH_NOTE));
}
