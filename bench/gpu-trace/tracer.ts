import { spawn } from 'node:child_process';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { modelOf } from '../../src/island/core/layout.ts';
import { trainingBytes } from '../../src/island/core/model-cost.ts';
import type { LanguageConfig } from '../../src/ml/models/model.ts';
import type { Job } from '../../src/protocol/run-file/run-file.ts';

/** `Case` in python/tests/gpu_trace/trace.py. */
export interface Case {
  readonly model: string;
  readonly cardGiB: number;
  readonly context: number;
  readonly length?: number;
  readonly layers?: number;
  readonly whole?: boolean;
  readonly takenGiB?: number;
  readonly baseline?: boolean;
  readonly planOnly?: boolean;
}

/** The counts of one micro-batch and its update. A refused case has only `job` and `refusal`. */
export interface Trace {
  readonly job: Job;
  readonly refusal?: string;
  readonly plan: string;
  readonly bits: number;
  readonly layers: number;
  readonly streamedLayers: number;
  readonly checkpointedLayers: number;
  readonly freeBytes: number;
  readonly plannedBytes: number;
  readonly peakBytes: number;
  readonly validationPeakBytes: number;
  readonly operators: number;
  readonly syncs: number;
  readonly trafficBytes: number;
}

const PYTHON_FOLDER = path.resolve(import.meta.dirname, '../../python');

/** A Python process that traces the real learner on a fake GPU, one case at a time. */
export class Tracer {
  readonly #process;
  readonly #lines: AsyncIterator<string>;

  constructor(python: string) {
    this.#process = spawn(python, ['-m', 'tests.gpu_trace'], {
      cwd: PYTHON_FOLDER,
      env: { ...process.env, PYTHONPATH: path.join(PYTHON_FOLDER, 'src'), TRANSFORMERS_VERBOSITY: 'error' },
      stdio: ['pipe', 'pipe', 'inherit'],
    });
    // `trace` reports a process that has ended.
    this.#process.stdin.on('error', () => {});
    this.#lines = createInterface({ input: this.#process.stdout })[Symbol.asyncIterator]();
  }

  async trace(which: Case): Promise<Trace> {
    this.#process.stdin.write(`${JSON.stringify(which)}\n`);
    const { done, value } = await this.#lines.next();
    if (done === true) throw new Error(`The tracer ended during ${JSON.stringify(which)}. It needs Linux and c++.`);
    return JSON.parse(value) as Trace;
  }

  close(): void {
    this.#process.kill();
  }
}

export const fits = ({ refusal, peakBytes, validationPeakBytes, freeBytes }: Trace): boolean =>
  refusal === undefined && Math.max(peakBytes, validationPeakBytes) <= freeBytes;

/** The GPU memory that `plan`, quotes and bids require for the traced job. */
export const quotedBytes = ({ job }: Trace): number =>
  trainingBytes(modelOf(job, { kind: 'text', vocabularySize: 0 }) as LanguageConfig, 'nf4');
