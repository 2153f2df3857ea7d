import { spawnSync } from 'node:child_process';
import { appendFileSync, cpSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { checkOuter } from '../../../src/coordinator/config/checks/outer-checks.ts';
import { parseRunFile, resolveJob } from '../../../src/coordinator/config/run-file.ts';
import { named } from '../../../src/exchange/outer/registry.ts';
import { jobSchema } from '../../../src/exchange/protocol/run-file/run-file.ts';
import { invitationOf } from '../../cli/deploy/installed.ts';
import { type Outcome, ROOT, run, runWarm, scratch, start, startWarm, tinyRun } from '../../e2e/command.ts';
import { firstVariants } from '../../soak.ts';

const read = (source: string) => resolveJob(parseRunFile(source, 'f'), 'f');

const RULE = `import { eachTensor } from './rule.ts';
import { length } from './vectors.ts';

/** Scales every update to the mean norm before averaging. */
export const evenMean = eachTensor((into, { deltas, shares }) => {
  const norms = deltas.map(length);
  const mean = norms.reduce((sum, norm, m) => sum + shares[m]! * norm, 0);
  for (const [m, delta] of deltas.entries()) {
    if (norms[m] === 0) continue;
    const scale = (shares[m]! * mean) / norms[m]!;
    for (let i = 0; i < into.length; i++) into[i]! += scale * delta[i]!;
  }
});
`;

const OPTIMIZER = `import type { Optimizer } from './optimizer.ts';

export const restart: Optimizer = {
  step({ parameters, velocity }, delta, { rate, momentum }, into) {
    for (let i = 0; i < delta.length; i++) {
      const previous = velocity[i]! * delta[i]! < 0 ? 0 : velocity[i]!;
      into.velocity[i] = momentum * previous + delta[i]!;
      into.parameters[i] = parameters[i]! - rate * (delta[i]! + momentum * into.velocity[i]!);
    }
  },
};
`;

describe('a copy of the source, extended as in docs/guides/embedding.md#extend-heliotrope', () => {
  const copy = scratch();
  const node = (...args: readonly string[]) =>
    spawnSync(process.execPath, ['--disable-warning=ExperimentalWarning', ...args], {
      cwd: copy,
      encoding: 'utf8',
      env: { ...process.env, HELIOTROPE_HOME: path.join(copy, 'home') },
    });

  beforeAll(() => {
    for (const part of ['src', 'bin', 'python/src', 'package.json'])
      cpSync(path.join(ROOT, part), path.join(copy, part), { recursive: true });
    symlinkSync(path.join(ROOT, 'node_modules'), path.join(copy, 'node_modules'), 'junction');
    writeFileSync(path.join(copy, 'src/exchange/outer/averaging/even.ts'), RULE);
    appendFileSync(
      path.join(copy, 'src/exchange/outer/averaging/by-name.ts'),
      "export { evenMean as even } from './even.ts';\n",
    );
    writeFileSync(path.join(copy, 'src/exchange/outer/optimizers/restart.ts'), OPTIMIZER);
    appendFileSync(
      path.join(copy, 'src/exchange/outer/optimizers/by-name.ts'),
      "export { restart } from './restart.ts';\n",
    );
  });
  afterAll(() => rmSync(copy, { recursive: true }));

  const printed = (code: string): unknown => JSON.parse(node('--input-type=module', '-e', code).stdout);

  it('applies the custom rule: both updates are scaled to the mean norm, 2', () => {
    const code = `import { average } from './src/exchange/outer/average.ts';
      const fragment = { index: 0, elements: 2, tensors: [{ name: 'w', elements: 2, role: 'other' }] };
      const deltas = [new Float32Array([3, 0]), new Float32Array([0, 1])];
      const handedIn = { deltas, shares: [0.5, 0.5], momentum: new Float32Array(2) };
      console.log(JSON.stringify([...average(fragment, handedIn, { averaging: 'even', faultyShare: 0 })]));`;
    expect(printed(code)).toEqual([1, 1]);
  });

  it('applies the custom optimizer: the second element’s momentum is reset', () => {
    const code = `import { outerStep } from './src/exchange/outer/outer-optimizer.ts';
      const before = { parameters: new Float32Array(2), velocity: new Float32Array([2, -2]), second: new Float32Array(0), steps: 1 };
      const after = outerStep(before, new Float32Array([1, 1]), { optimizer: 'restart', rate: 1, momentum: 0.5 });
      console.log(JSON.stringify([...after.parameters]));`;
    expect(printed(code)).toEqual([-2, -1.5]);
  });

  /** Hosts a run from the copy, with one island that does not have the copy's code. */
  async function hosted(...source: readonly string[]): Promise<Outcome> {
    const host = start(['serve', ...source, '--port', '0'], copy, { TEST_CLI: path.join(copy, 'src/cli/main.ts') });
    const options = ['--name', 'attic', '--state', 'attic', '--threads', '1'];
    const island = startWarm(['join', await invitationOf(host), ...options], copy);
    await host.done;
    // It would wait for a host that has failed.
    island.child.kill('SIGINT');
    await island.done;
    return host.done;
  }

  it.each(
    firstVariants(1, [
      ['averaging', 'even', 'into[i]! += scale', 'into[i]! += NaN', /outer\.averaging even produced NaN or infinity/],
      [
        'averaging',
        'even',
        'deltas.map(length)',
        'deltas.mop(length)',
        /outer\.averaging even threw TypeError.*even\.ts:\d+/,
      ],
      [
        'optimizer',
        'restart',
        'into.parameters[i] =',
        'into.parameters = parameters.map(() => NaN); return; //',
        /outer\.optimizer restart produced NaN or infinity/,
      ],
    ] as const),
  )(
    'reports the %s %s if `%s` becomes `%s`, and resumes once it is fixed',
    async (key, name, right, wrong, message) => {
      const source = path.join(copy, `src/exchange/outer/${key === 'averaging' ? key : 'optimizers'}/${name}.ts`);
      const code = readFileSync(source, 'utf8');
      rmSync(path.join(copy, 'runs/own'), { recursive: true, force: true });
      // With a float32 download, no codec would detect the NaN.
      const outer = { innerSteps: 5, downCodec: 'f32', averaging: 'even', optimizer: 'restart' };
      writeFileSync(source, code.replace(right, wrong));
      const broken = await hosted(tinyRun(copy, 'own', { islands: 1, outer, stop: { steps: 10 } }));
      writeFileSync(source, code);
      expect([broken.status, broken.stderr]).toEqual([1, expect.stringMatching(message)]);
      expect(broken.stderr.match(/HELIO-\d+/g)).toEqual(['HELIO-2004']);
      const mended = await hosted('--resume', 'own');
      expect(mended.status, mended.stderr).toBe(0);
    },
  );

  it('leaves a model that samples without their code, and a run that resumes with other rules', async () => {
    const sampled = await run(['sample', 'own'], copy);
    expect(sampled.status, sampled.stderr).toBe(0);
    const kept = path.join(copy, 'runs/own/run.yaml');
    const longer = readFileSync(kept, 'utf8').replace('steps: 10', 'steps: 15');
    writeFileSync(kept, longer);
    expect((await runWarm(['serve', '--resume', 'own'], copy)).stderr).toContain('outer.optimizer is "restart"');
    writeFileSync(kept, longer.replace('restart', 'nesterov').replace('averaging: even', 'averaging: mean'));
    const resumed = await runWarm(['train', '--resume', 'own'], copy);
    expect(resumed.status, resumed.stderr).toBe(0);
  });
});

describe('user code in a merge', () => {
  const [rules, numbers] = [named('outer.rule', { own: 0 }), new Float32Array([3e38, 3e38])];

  it.each([
    [() => Promise.reject(new Error('late')), /outer\.rule own is async/],
    [() => JSON.parse('{'), /outer\.rule own threw SyntaxError/],
  ])('is named in the error when it fails: %s', (use, message) => {
    expect(() => rules.call('own', use, () => [numbers])).toThrow(message);
  });

  it('may write values whose squares overflow', () => {
    expect(() => rules.call('own', Boolean, () => [numbers])).not.toThrow();
  });
});

describe('an unknown rule', () => {
  it.each([
    ['averaging', 'even', /outer\.averaging.*geometric-median/s],
    ['optimizer', 'restart', /outer\.optimizer.*delayed-nesterov/s],
    ['averaging', 'constructor', /outer\.averaging.*geometric-median/s],
  ])('is rejected in a run file, with a list of the known ones: %s %s', (key, name, message) => {
    expect(() => read(`data: a\nouter: { ${key}: ${name} }`)).toThrow(message);
  });

  it('is not accepted as the plain outer step that SCAFFOLD needs', () => {
    const job = read('data: a\nouter: { strategy: scaffold }');
    checkOuter(job);
    expect(() => checkOuter({ ...job, outer: { ...job.outer, optimizer: 'restart' } })).toThrow(/needs the plain mean/);
  });

  it('does not stop an island from joining a host that has it', () => {
    const job = read('data: a');
    const told = { ...job, outer: { ...job.outer, averaging: 'even', optimizer: 'restart' } };
    expect(jobSchema.parse(told)).toEqual(told);
  });
});
