import { devNull } from 'node:os';
import path from 'node:path';
import { defineConfig } from 'vitest/config';
import { BaseSequencer, type TestSpecification } from 'vitest/node';
import { readDurations, startOrder } from './scripts/test/durations.ts';
import { COLLECTS_GARBAGE, END_TO_END, ISOLATED, MOSTLY_WAITING, REAL, UNIT } from './scripts/test/test-files.ts';
import { REUSE_FLAGS } from './test/reuse-flags.ts';

// Tests that use ONNX Runtime without our engine collect no telemetry either.
process.env.ORT_DISABLE_TELEMETRY ??= '1';

// A provider's island and a host's inference process would get little CPU time beside the other tests.
process.env.HELIOTROPE_PRIORITY ??= 'normal';

// PyTorch's threads otherwise spin while they wait for each other, which takes a core from the other tests.
process.env.OMP_WAIT_POLICY ??= 'PASSIVE';

// No test, and no process that it starts, may suspend the machine or set a wake timer.
process.env.HELIOTROPE_SLEEP = 'never';

// Most federations of the tests have too few sites for masks. test/e2e/site-consent.test.ts covers the default.
process.env.HELIOTROPE_ALLOW_UNMASKED = 'true';

// No test may use the AWS credentials of the person who runs it, or ask a cloud's metadata service for any.
for (const name of Object.keys(process.env)) if (name.startsWith('AWS_')) delete process.env[name];
Object.assign(process.env, {
  AWS_CONFIG_FILE: devNull,
  AWS_SHARED_CREDENTIALS_FILE: devNull,
  AWS_EC2_METADATA_DISABLED: 'true',
});

/** Twice the cores of a small machine: many tests wait for timers or for other processes. */
const WORKERS = 4;

/** A project's files stay together, because a worker is reused only if the next file in the queue is of the same project. */
class SlowFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const durations = readDurations();
    const pathOf = ({ moduleId }: TestSpecification): string => path.relative(this.ctx.config.root, moduleId);
    return [...Map.groupBy(files, ({ project }) => project.name)]
      .toSorted(([a], [b]) => a.localeCompare(b))
      .flatMap(([, own]) => {
        const order = startOrder(own.map(pathOf), MOSTLY_WAITING, WORKERS, durations);
        return own.toSorted((a, b) => order.indexOf(pathOf(a)) - order.indexOf(pathOf(b)));
      });
  }
}

const SHARED_WORKERS = { isolate: false, execArgv: [...REUSE_FLAGS] };

export default defineConfig({
  test: {
    pool: 'forks',
    setupFiles: ['test/setup.ts'],
    execArgv: ['--disable-warning=ExperimentalWarning'],
    // Node runs the TypeScript itself, as it does for users, and keeps the compiled code between workers.
    experimental: { viteModuleRunner: false, nodeLoader: false },
    maxWorkers: WORKERS,
    sequence: { sequencer: SlowFirst },
    // These timeouts only end a test that hangs. They leave room for a slow, busy machine.
    testTimeout: 600_000,
    expect: { poll: { timeout: 120_000 } },
    hookTimeout: 600_000,
    projects: [
      // Set later than the start, --expose-gc now and then crashes V8. It also makes each process and thread recompile
      // Node's own modules, so the files that start their own worker go without it.
      {
        extends: true,
        test: { name: 'unit', include: [...UNIT], isolate: false, execArgv: ['--expose-gc', ...REUSE_FLAGS] },
      },
      { extends: true, test: { name: 'gc', include: [COLLECTS_GARBAGE], execArgv: ['--expose-gc'] } },
      { extends: true, test: { name: 'e2e', include: [...END_TO_END], exclude: [...ISOLATED], ...SHARED_WORKERS } },
      { extends: true, test: { name: 'isolated', include: [...ISOLATED] } },
      {
        extends: true,
        test: {
          name: 'system',
          include: ['test/**/*.test.ts'],
          exclude: [...UNIT, ...END_TO_END, ...ISOLATED, COLLECTS_GARBAGE, REAL],
          ...SHARED_WORKERS,
        },
      },
      { extends: true, test: { name: 'real', include: [REAL], fileParallelism: false } },
    ],
  },
});
