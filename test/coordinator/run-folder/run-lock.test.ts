import { type ChildProcess, spawn } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { createRunFolder } from '../../../src/coordinator/run-folder/run-folder.ts';
import { lockRun, refuseIfHosted } from '../../../src/coordinator/run-folder/run-lock.ts';

/** Locks between real processes. */

const SOURCE = path.resolve(import.meta.dirname, '../../../src/coordinator/run-folder');
let folder = '';
const children: ChildProcess[] = [];
beforeEach(() => {
  folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-lock-'));
});
afterEach(() => {
  for (const child of children.splice(0)) child.kill('SIGKILL');
  rmSync(folder, { recursive: true, force: true });
});

/** Starts a process that runs `program`, prints the outcome on one line, and stays alive. */
function another(program: string): { readonly child: ChildProcess; readonly said: Promise<string> } {
  const text = `
    const { lockRun } = await import(${JSON.stringify(path.join(SOURCE, 'run-lock.ts'))});
    const { createRunFolder } = await import(${JSON.stringify(path.join(SOURCE, 'run-folder.ts'))});
    const at = Number(process.argv[1]);
    while (Date.now() < at) {}
    try { ${program}; console.log('has it'); } catch (error) { console.log(error.code ?? String(error)); }
    setInterval(() => {}, 1000);
  `;
  // A common start time, regardless of each process's startup delay.
  const at = Math.ceil(Date.now() / 2_000) * 2_000 + 2_000;
  const child = spawn(process.execPath, ['--input-type=module', '-e', text, String(at)], {
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  children.push(child);
  const said = new Promise<string>((resolve) =>
    child.stdout!.setEncoding('utf8').once('data', (line: string) => resolve(line.trim())),
  );
  return { child, said };
}

const killed = (child: ChildProcess): Promise<void> =>
  new Promise((resolve) => {
    child.once('exit', () => resolve());
    child.kill('SIGKILL');
  });

describe('the lock of a run', () => {
  it('names its holder, and is released when that process is killed', async () => {
    const { child, said } = another(`globalThis.unlock = lockRun(${JSON.stringify(folder)})`);
    expect(await said).toBe('has it');
    const refused = expect.objectContaining({
      code: 'HELIO-1005',
      what: expect.stringContaining(`is being trained right now, by process ${child.pid} on `),
    });
    expect(() => refuseIfHosted(folder)).toThrow(refused);
    expect(() => lockRun(folder)).toThrow(refused);
    await killed(child);
    refuseIfHosted(folder);
    const unlock = lockRun(folder);
    expect(() => refuseIfHosted(folder)).toThrow(/by process/);
    unlock();
    refuseIfHosted(folder);
    expect(existsSync(path.join(folder, 'run.lock'))).toBe(false);
  });

  it('is not held just because run.lock names a live process', () => {
    for (const content of [String(process.ppid), '1', JSON.stringify({ pid: 1, host: 'a', since: 'b' }), '']) {
      writeFileSync(path.join(folder, 'run.lock'), content);
      refuseIfHosted(folder);
      lockRun(folder)();
    }
  });

  it('is won by exactly one of several concurrent processes', async () => {
    const all = Array.from({ length: 4 }, () => another(`globalThis.unlock = lockRun(${JSON.stringify(folder)})`));
    const said = await Promise.all(all.map((one) => one.said));
    expect(said.toSorted()).toEqual(['HELIO-1005', 'HELIO-1005', 'HELIO-1005', 'has it']);
  });

  it("respects a version 0.2.0 coordinator's database lock and changes none of its files", async () => {
    const runs = path.join(folder, 'runs');
    const run = path.join(runs, 'a');
    mkdirSync(run, { recursive: true });
    writeFileSync(path.join(run, 'run.lock'), '123');
    const file = JSON.stringify(path.join(run, 'run.sqlite'));
    const { child, said } = another(`
      globalThis.held = new (await import('node:sqlite')).DatabaseSync(${file});
      held.exec('PRAGMA locking_mode = EXCLUSIVE; PRAGMA journal_mode = WAL; CREATE TABLE t (a)')`);
    expect(await said).toBe('has it');
    for (const take of [() => refuseIfHosted(run), () => lockRun(run), () => createRunFolder(runs, 'a')])
      expect(take).toThrow(expect.objectContaining({ code: 'HELIO-1005' }));
    expect(readdirSync(runs)).toEqual(['a']);
    expect(readFileSync(path.join(run, 'run.lock'), 'utf8')).toBe('123');
    await killed(child);
    refuseIfHosted(run);
    lockRun(run)();
  });

  it('is not released by probes', () => {
    const unlock = lockRun(folder);
    for (let i = 0; i < 3; i++) expect(() => refuseIfHosted(folder)).toThrow(/HELIO|trained/);
    expect(() => lockRun(folder)).toThrow(/being trained/);
    unlock();
    lockRun(folder)();
  });

  it("is held from the folder's creation, and a hosted folder is never renamed", async () => {
    const runs = path.join(folder, 'runs');
    mkdirSync(path.join(runs, 'a'), { recursive: true });
    writeFileSync(path.join(runs, 'a', 'old'), '');
    const program = `globalThis.made = createRunFolder(${JSON.stringify(runs)}, 'a')`;
    const all = Array.from({ length: 4 }, () => another(program));
    const said = await Promise.all(all.map((one) => one.said));
    expect(said.filter((word) => word === 'has it')).toHaveLength(1);
    expect(() => createRunFolder(runs, 'a')).toThrow(/being trained/);
    expect(readdirSync(path.join(runs, 'a-1'))).toContain('old');
    for (const { child } of all) await killed(child);
    const { keptAs, unlock } = createRunFolder(runs, 'a');
    expect(keptAs).toMatch(/a-\d+$/);
    unlock();
  });
});
