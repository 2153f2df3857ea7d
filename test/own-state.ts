/**
 * Runs before each test file, and gives it a default state folder of its own. No test may write to the privacy ledger
 * of the person who runs it, or spend the budget of another test that uses the same data.
 */
import { randomUUID } from 'node:crypto';
import { rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll } from 'vitest';

const folder = path.join(tmpdir(), `heliotrope-state-${randomUUID()}`);
delete process.env.HELIOTROPE_HOME;
process.env[process.platform === 'win32' ? 'HELIOTROPE_HOME' : 'XDG_STATE_HOME'] = folder;
afterAll(() => rmSync(folder, { recursive: true, force: true, maxRetries: 3 }));
