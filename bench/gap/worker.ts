import { syncBuiltinESMExports } from 'node:module';
import os from 'node:os';
import { serveJobs } from '../common/worker-pool.ts';
import { trainAndTest } from './run.ts';

// The pool has one worker per core, and the product would start a thread per core in each of them.
os.availableParallelism = () => 1;
syncBuiltinESMExports();
serveJobs(trainAndTest);
