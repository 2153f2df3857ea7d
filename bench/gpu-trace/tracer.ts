import { spawn } from 'node:child_process';
import path from 'node:path';
import { createInterface } from 'node:readline';
import type { Job } from '../../src/exchange/protocol/run-file/run-file.ts';

/** `Case` in python/tests/gpu_trace/trace.py. */
export interface Case {
  readonly model: string;
  readonly cardGiB: number;
  readonly context: number;
  readonly length?: number;
  readonly lengths?: readonly number[];
  readonly layers?: number;
  readonly gpus?: number;
  readonly hostGB?: number;
  readonly changes?: Readonly<Record<string, unknown>>;
  readonly whole?: boolean;
  readonly flash?: boolean;
  readonly takenGiB?: number;
  readonly baseline?: boolean;
  readonly planOnly?: boolean;
}

/** The counts of one micro-batch and its update. A refused case has only `job`, `minBytes` and `refusal`. */
export interface Trace {
  readonly job: Job;
  readonly refusal?: string;
  /** The least GPU memory that preflight accepts. */
  readonly minBytes: number;
  readonly plan: string;
  readonly bits: number;
  readonly layers: number;
  readonly streamedLayers: number;
  readonly checkpointedLayers: number;
  readonly freeBytes: number;
  readonly plannedBytes: number;
  readonly peakBytes: number;
  readonly validationPeakBytes: number;
  readonly tokens: number;
  /** These three need `whole` or `baseline`. */
  readonly operators: number;
  readonly syncs: number;
  readonly trafficBytes: number;
}

const PYTHON_FOLDER = path.resolve(import.meta.dirname, '../../python');

/** Options for a Python process that imports the helpers of python/tests, and the package from `source`. */
export const withTestHelpers = (source: string = path.join(PYTHON_FOLDER, 'src')) => ({
  cwd: PYTHON_FOLDER,
  env: { ...process.env, PYTHONPATH: [source, PYTHON_FOLDER].join(path.delimiter), TRANSFORMERS_VERBOSITY: 'error' },
});

/** A Python process that traces the real learner on a fake GPU, one case at a time. */
export class Tracer {
  readonly #process;
  readonly #lines: AsyncIterator<string>;

  /** @param source the folder that holds the `heliotrope` package. Default: this checkout's. */
  constructor(python: string, source?: string) {
    this.#process = spawn(python, ['-m', 'tests.gpu_trace'], {
      ...withTestHelpers(source),
      stdio: ['pipe', 'pipe', 'inherit'],
    });
    // `trace` reports a process that has ended.
    this.#process.stdin.on('error', () => {});
    this.#lines = createInterface({ input: this.#process.stdout })[Symbol.asyncIterator]();
  }

  async trace(which: Case): Promise<Trace> {
    this.#process.stdin.write(`${JSON.stringify(which)}\n`);
    const { done, value } = await this.#lines.next();
    if (done === true)
      throw new Error(
        `The tracer ended during ${JSON.stringify(which)}. It needs Linux and c++: node scripts/install/compiler.mjs`,
      );
    return JSON.parse(value) as Trace;
  }

  close(): void {
    this.#process.kill();
  }
}

/** The higher peak of the step and of a validation. */
export const tracedBytes = ({ peakBytes, validationPeakBytes }: Trace): number =>
  Math.max(peakBytes, validationPeakBytes);

export const fits = (trace: Trace): boolean => trace.refusal === undefined && tracedBytes(trace) <= trace.freeBytes;
