import { serveJobs } from '../common/worker-pool.ts';
import { runTrial } from './run-trial.ts';

serveJobs(runTrial);
