import { train } from 'heliotrope';
import { irises } from './irises.mjs';

// Ctrl-C stops the run with a checkpoint.
const stop = new AbortController();
process.once('SIGINT', () => stop.abort());

const run = train(irises, { signal: stop.signal });
for await (const event of run)
  if (event.kind === 'record' && event.record.kind === 'merge') console.log(`merged step ${event.record.runStep}`);

const { folder, summary } = await run;
console.log(`${summary.status}: loss ${summary.validationLoss.before} -> ${summary.validationLoss.after}`);
console.log(`the model is in ${folder}`);
