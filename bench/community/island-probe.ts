/**
 * Loaded into a home's processes with `--import`. Appends each island's start and steps to the file that
 * BENCH_ACTIVITY_FILE names, so that figures depend on no report of the server, and include work that a kill destroys.
 *
 * It also injects two faults. An island dies at the first step of a job whose seed is BENCH_CRASHING_SEED, and with
 * BENCH_IS_BROKEN, every island fails with a write error.
 */
import { appendFileSync } from 'node:fs';
import { registerHooks } from 'node:module';
import type { Assignment } from '../../src/island/core/trainer-interface.ts';
import type { LocalTrainer } from '../../src/island/trainer/local-trainer.ts';
import type { IslandEvent } from './activity.ts';

function record(event: Pick<IslandEvent, 'run' | 'tokens'>): void {
  const line: IslandEvent = { atMs: Number(process.hrtime.bigint() / 1_000_000n), pid: process.pid, ...event };
  appendFileSync(process.env.BENCH_ACTIVITY_FILE!, `${JSON.stringify(line)}\n`);
}

function probeTrainer(trainer: LocalTrainer): void {
  const { prepare, step } = trainer;
  let assigned: Assignment;
  trainer.prepare = async function (assignment, fragments) {
    assigned = assignment;
    record({ run: assignment.run });
    if (process.env.BENCH_IS_BROKEN !== undefined) appendFileSync('/dev/full', 'data');
    return prepare.call(this, assignment, fragments);
  };
  trainer.step = async function (...args) {
    if (`${assigned.job.seed}` === process.env.BENCH_CRASHING_SEED) process.kill(process.pid, 'SIGKILL');
    const result = await step.apply(this, args);
    if (result) record({ run: assigned.run, tokens: result.tokens });
    return result;
  };
}

// Worker threads inherit the variable. The provider's own speed test runs outside `join`, and is not counted.
if (process.argv.includes('join')) {
  process.env.BENCH_IS_ISLAND = '1';
  record({});
}

if (process.env.BENCH_IS_ISLAND === '1') {
  Object.assign(globalThis, { probeTrainer });
  registerHooks({
    load(url, context, nextLoad) {
      const loaded = nextLoad(url, context);
      // The second form is that of the bundle.
      if (!/^(export class LocalTrainer|var LocalTrainer = class) /m.test(`${loaded.source}`)) return loaded;
      return { ...loaded, source: `${loaded.source}\nprobeTrainer(LocalTrainer.prototype);` };
    },
  });
}
