/** Runs `examples/api/` as a user would: copied into a project that has the package installed. */
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { promisify } from 'node:util';
import { expect } from 'vitest';
import { output, ROOT } from './installed-copy.ts';

function copyExamples(project: string): string {
  const folder = path.join(project, 'api');
  cpSync(path.join(project, 'node_modules/heliotrope/examples/api'), folder, { recursive: true });
  return folder;
}

function expectLearned(printed: string): void {
  const [, before, after] = /^finished: loss (\S+) -> (\S+)$/m.exec(printed) ?? [];
  expect(Number(after), printed).toBeLessThan(Number(before));
}

/** Uses the `node` on the PATH of `env`. Each example must exit by itself, with nothing on stderr. */
function runnerIn(cwd: string, env: NodeJS.ProcessEnv) {
  return async (...args: string[]): Promise<string> => {
    const { stdout, stderr } = await promisify(execFile)('node', args, { cwd, env });
    expect(stderr).toBe('');
    return stdout;
  };
}

export async function expectApiExamples(project: string, env: NodeJS.ProcessEnv): Promise<void> {
  const cwd = copyExamples(project);
  const run = runnerIn(cwd, env);
  expect(await run('load-run-file.mjs')).toMatch(
    /^irises: 2 islands, outer optimizer \w+\nHELIO-1001 .*missing\.yaml.*\n$/,
  );
  expect(await run('plan.mjs')).toMatch(/^feasible: true\n[\d.]+ days, with a merge every \d+ steps\n$/);
  const [slow, fast] = [...(await run('simulate.mjs')).matchAll(/finished after (\d+)/g)].map(([, s]) => Number(s));
  expect(fast).toBeLessThan(slow!);

  expectLearned(await run('train-with-plugins.mjs'));

  writeFileSync(path.join(cwd, 'solar.txt'), '1500\n');
  const launcher = path.join(project, 'node_modules/heliotrope/bin/heliotrope.mjs');
  const check = ['node', launcher, 'meters', 'check', 'file-meter', '--set', 'file=solar.txt', '--json'];
  const checked = await output(check, cwd, { ...env, HELIOTROPE_PLUGINS: 'plugins/file-meter.mjs' });
  expect(checked).toMatch(/"pv-power".*"value": 1500/s);
}

export async function expectFurtherApiExamples(project: string, env: NodeJS.ProcessEnv): Promise<void> {
  const cwd = copyExamples(project);
  const run = runnerIn(cwd, env);
  const trained = await run('train.mjs');
  expect(trained).toContain('merged step 40\n');
  expectLearned(trained);

  const host = spawn('node', ['serve.mjs'], { cwd, env, stdio: ['ignore', 'pipe', 'inherit'] });
  try {
    const closed = once(host, 'close');
    const lines = createInterface({ input: host.stdout })[Symbol.asyncIterator]();
    const invitation = /'(.+)'/.exec((await lines.next()).value)![1]!;
    expect(await run('join.mjs', invitation)).toMatch(/ending: finished\n$/);
    expectLearned((await lines.next()).value);
    expect((await closed)[0]).toBe(0);
  } finally {
    host.kill();
  }
}

/** Each marked line compiles if a type has degraded to `any`, and then the unused marker is an error. */
const MISTAKES = `
import { join, plan, serve, simulate, train } from 'heliotrope';
// @ts-expect-error
train({ data: 'a.txt', outer: { innerSteps: 'many' } });
// @ts-expect-error
simulate({ islands: [{ name: 'a', uplinkMbitPerS: 'fast' }] });
// @ts-expect-error
(await serve('run.yaml')).summary.validationLoss.later;
// @ts-expect-error
join('link', { threads: '4' });
// @ts-expect-error
(await plan('1B', { islands: 2 })).plan.loss.toFixed();
`;

/** Type-checks a TypeScript consumer against the installed declarations. */
export async function expectApiTypes(project: string, env: NodeJS.ProcessEnv): Promise<void> {
  const cwd = copyExamples(project);
  writeFileSync(path.join(cwd, 'mistakes.mts'), MISTAKES);
  const compilerOptions = {
    ...{ strict: true, noEmit: true, skipLibCheck: true, module: 'nodenext', target: 'es2022' },
    ...{ types: ['node'], typeRoots: [path.join(ROOT, 'node_modules/@types')] },
  };
  writeFileSync(path.join(cwd, 'tsconfig.json'), JSON.stringify({ compilerOptions, include: ['*.mts'] }));
  const tsc = [process.execPath, path.join(ROOT, 'node_modules/typescript/bin/tsc')];
  expect(await output(tsc, cwd, env).catch((error) => error.stdout || String(error))).toBe('');
  expect(await output([process.execPath, 'typed.mts'], cwd, env)).toMatch(/^[\d.]+ days$/);
}
