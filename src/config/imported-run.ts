import { appendFileSync } from 'node:fs';
import type { Job } from '../protocol/run-file/run-file.ts';
import { writeFileAtomic } from '../util/files.ts';
import { disableCodeReward } from './imported-reward.ts';
import { writeRunFile } from './run-file.ts';

const MLFLOW_NOTE = '# This imported run logged to MLflow. To log to your server, add mlflow to reportTo.\n';

/** An archive may come from anyone, so it can make the host neither run code nor contact a tracker. */
export function disableUntrustedSettings(job: Job, runFile: string): void {
  if (!job.reportTo?.includes('mlflow')) return disableCodeReward(job, runFile);
  const local = { ...job, reportTo: job.reportTo.filter((name) => name !== 'mlflow') };
  writeFileAtomic(runFile, writeRunFile(local));
  disableCodeReward(local, runFile);
  appendFileSync(runFile, MLFLOW_NOTE);
}
