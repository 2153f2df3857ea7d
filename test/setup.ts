/** Runs before each test file. The modules that it imports run once in each worker. */
import { randomUUID } from 'node:crypto';
import { rmSync } from 'node:fs';
import { flushCompileCache, syncBuiltinESMExports } from 'node:module';
import { tmpdir } from 'node:os';
import path from 'node:path';
import threads from 'node:worker_threads';
import { afterAll, beforeAll, expect, vi } from 'vitest';
import { chargeTo } from '../scripts/test/cpu-time.ts';
import './bundled-entries.ts';
import './canned-samples.ts';
import { endCommands } from './e2e/processes.ts';
import './equal-bytes.ts';
import './reuse-flags.ts';

// These hooks run in reverse order, so the file's time includes its cleanup.
afterAll(chargeTo(path.relative(path.dirname(import.meta.dirname), expect.getState().testPath!)));

// Each file gets a default state folder of its own. No test may write to the privacy ledger of the person who runs it,
// or spend the budget of another test that uses the same data.
const folder = path.join(tmpdir(), `heliotrope-state-${randomUUID()}`);
delete process.env.HELIOTROPE_HOME;
process.env[process.platform === 'win32' ? 'HELIOTROPE_HOME' : 'XDG_STATE_HOME'] = folder;
afterAll(() => rmSync(folder, { recursive: true, force: true, maxRetries: 3 }));

// Vitest saves compiled modules only when a worker ends, so each worker would strip the types of the same sources.
beforeAll(() => flushCompileCache());

// The next file may run in the same worker.
afterAll(endCommands);
const [variables, { Worker }] = [{ ...process.env }, threads];
afterAll(() => {
  vi.useRealTimers().restoreAllMocks().unstubAllEnvs().unstubAllGlobals();
  for (const name of Object.keys(process.env)) if (!Object.hasOwn(variables, name)) delete process.env[name];
  Object.assign(process.env, variables);
  threads.Worker = Worker;
  syncBuiltinESMExports();
});
