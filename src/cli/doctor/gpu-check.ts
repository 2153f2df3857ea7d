/**
 * `doctor --gpu`: short LoRA fine-tunes of a random Qwen3, compared with the CPU's as in the self-test.
 * Each runs in a Python process of its own (`engine/trial.py`), so that a crash fails only one check.
 */
import { rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { resolveRunFile } from '../../coordinator/config/run-file.ts';
import { compareSteps } from '../../ml/engine-choice/compare-steps.ts';
import { EngineChannel } from '../../ml/pytorch/engine-channel.ts';
import type { PyTorchChoice } from '../../ml/pytorch/engine-choice.ts';
import { StepInterrupted } from '../../ml/training/step-interrupted.ts';
import { HelioError } from '../../util/errors.ts';
import { bytes, duration, integer } from '../../util/format.ts';
import { scratchFolder } from '../../util/scratch-folder.ts';
import type { Finding } from './finding.ts';

export interface TrialRequest {
  readonly steps: number;
  /** Whether this is the CPU's result in float32, which the others are compared with. */
  readonly isReference?: boolean;
  readonly quantization?: 'nf4';
  /** Uses as many tokens as a real job. */
  readonly isLong?: boolean;
  /** After so many steps, one is abandoned and a checkpoint is saved. */
  readonly pausesAfter?: number;
  /** Starts from that checkpoint. */
  readonly resumes?: boolean;
  /** Streams every layer and offloads its activations. */
  readonly streams?: boolean;
}

export interface TrialResult {
  readonly steps: readonly { readonly loss: number; readonly gradNorm: number }[];
  readonly precision: string;
  readonly plan: string;
  /** The throughput of the last step. */
  readonly tokensPerS: number;
  readonly plannedBytes: number;
  /** Null if the device does not record it. */
  readonly peakBytes: number | null;
  readonly notices: readonly string[];
}

export interface GpuCheckOptions {
  readonly signal: AbortSignal;
  readonly say: (sentence: string) => void;
}

/** A GPU gets 20 blocks of Qwen3-0.6B: 348 M parameters, enough for the optional kernels to be tested. */
const SIZES = {
  gpu: { layers: 20, width: 1024, heads: 16, headWidth: 128, vocabulary: 32_768, context: 128, longContext: 2048 },
  cpu: { layers: 4, width: 64, heads: 4, headWidth: 16, vocabulary: 256, context: 32, longContext: 128 },
} as const;
const STEPS = 4;
const PAUSED_AFTER = 2;
/** Covers the first import of PyTorch and the first compilation of a kernel. */
const TRIAL_TIMEOUT_MS = 600_000;
/** The plan leaves out the workspaces of GPU libraries. Its own margin for activations is larger than this. */
const PEAK_TOLERANCE = { factor: 1.1, bytes: 2 ** 27 } as const;
const FIX = 'Please send the report with a "GPU report" issue.';

/** @returns one finding for each check that started before `signal` aborted */
export async function checkGpu(choice: PyTorchChoice, options: GpuCheckOptions): Promise<readonly Finding[]> {
  const folder = scratchFolder(tmpdir(), 'heliotrope-gpu-check');
  try {
    return await gpuFindings((request) => runTrial(choice, folder, request, options), options);
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

/** @param trial rejects with a HelioError if the fine-tune fails */
export async function gpuFindings(
  trial: (request: TrialRequest) => Promise<TrialResult>,
  { signal, say }: GpuCheckOptions,
): Promise<readonly Finding[]> {
  let reference: Promise<TrialResult> | undefined;
  const onCpu = (): Promise<TrialResult> => (reference ??= trial({ steps: STEPS, isReference: true }));
  const against = async (expected: Promise<TrialResult>, request: TrialRequest): Promise<Verdict> =>
    comparison((await expected).steps, await trial(request), request.resumes ? PAUSED_AFTER : 0);
  const nf4 = { steps: 2, quantization: 'nf4' } as const;
  const checks: Readonly<Record<string, () => Promise<Verdict>>> = {
    'Fine-tune': () => against(onCpu(), { steps: STEPS }),
    Pause: () => against(onCpu(), { steps: STEPS, pausesAfter: PAUSED_AFTER }),
    Resume: () => against(onCpu(), { steps: STEPS - PAUSED_AFTER, resumes: true }),
    'Streamed base': () => against(onCpu(), { steps: STEPS, streams: true }),
    'NF4 base': () => against(trial({ ...nf4, isReference: true }), nf4),
    'Peak memory': async () => peakVerdict(await trial({ steps: 3, isLong: true })),
  };
  const findings: Finding[] = [];
  for (const [name, check] of Object.entries(checks)) {
    if (signal.aborted) break;
    say(`check ${findings.length + 1} of ${Object.keys(checks).length}: ${name}`);
    const verdict = await check().catch((error: unknown): Verdict => {
      if (!(error instanceof HelioError)) throw error;
      // A missing library is no fault of the GPU.
      return { ok: false, found: error.what, ...(error.code === 'HELIO-4006' && { fix: error.remedy }) };
    });
    findings.push({ name, ...(!verdict.ok && !signal.aborted && { fix: FIX }), ...verdict });
  }
  return findings;
}

type Verdict = Pick<Finding, 'ok' | 'found' | 'fix'>;

/** @param skipped the steps of `expected` that came before those of `result` */
function comparison(expected: TrialResult['steps'], result: TrialResult, skipped: number): Verdict {
  const { steps, precision, plan } = result;
  const difference = compareSteps([...expected.slice(0, skipped), ...steps], expected, precision);
  const [first, last, cpu] = [steps[0]!, steps.at(-1)!, expected.at(-1)!].map(({ loss }) => loss.toFixed(3));
  const found = difference ?? `loss ${first} to ${last}; the CPU reaches ${cpu} in float32`;
  return { ok: difference === undefined, found: `${found} (${[plan, ...result.notices].join('; ')})` };
}

function peakVerdict({ peakBytes, plannedBytes, tokensPerS, plan, notices }: TrialResult): Verdict {
  const peak = peakBytes === null ? 'not recorded by this device' : bytes(peakBytes);
  const ok = peakBytes === null || peakBytes <= PEAK_TOLERANCE.factor * plannedBytes + PEAK_TOLERANCE.bytes;
  const speed = `${integer(tokensPerS)} tokens/s`;
  return { ok, found: `${peak}, planned ${bytes(plannedBytes)}, at ${speed} (${[plan, ...notices].join('; ')})` };
}

function jobOf(device: string, { quantization, isLong }: TrialRequest) {
  const { layers, width, heads, headWidth, vocabulary, context, longContext } = SIZES[device === 'cpu' ? 'cpu' : 'gpu'];
  const runFile = {
    // The steps take random tokens, so this file is never opened.
    data: 'unused.txt',
    model: { architecture: 'llama' },
    context: isLong ? longContext : context,
    batch: isLong ? 4 : 2,
    // The loss of either size falls by several times the self-test's tolerance.
    inner: { optimizer: 'adamw', rate: 0.1 / width, warmUpSteps: 0, schedule: 'constant', dropout: 0 },
    stop: { steps: STEPS },
  };
  const config = {
    model_type: 'qwen3',
    vocab_size: vocabulary,
    hidden_size: width,
    intermediate_size: 3 * width,
    num_hidden_layers: layers,
    num_attention_heads: heads,
    num_key_value_heads: heads / 2,
    head_dim: headWidth,
    max_position_embeddings: longContext,
    tie_word_embeddings: true,
  };
  const model = { architecture: 'base', config, lora: { rank: 8, alpha: 16 }, quantization: quantization ?? 'none' };
  return { ...resolveRunFile(JSON.stringify(runFile), 'gpu-check.yaml', '.'), model };
}

/** As Python sends it. JSON has no NaN, so the numbers of a step are strings. */
type TrialReply = Omit<TrialResult, 'steps' | 'tokensPerS' | 'notices'> & {
  readonly steps: readonly { readonly loss: string; readonly gradNorm: string }[];
  readonly lastStepS: number;
};

async function runTrial(
  choice: PyTorchChoice,
  folder: string,
  request: TrialRequest,
  { signal, say }: GpuCheckOptions,
): Promise<TrialResult> {
  const job = jobOf(choice.device, request);
  const exact = request.isReference === true;
  const ended = AbortSignal.any([signal, AbortSignal.timeout(TRIAL_TIMEOUT_MS)]);
  const notices: string[] = [];
  const run = async (channel: EngineChannel): Promise<TrialReply> => {
    channel.onNotice = (sentence) => {
      notices.push(sentence);
      say(sentence);
    };
    const device = exact ? 'cpu' : choice.device;
    const { header } = await channel.request({ op: 'trial', ...request, job, folder, device, exact });
    await channel.close();
    return header as unknown as TrialReply;
  };
  const { steps, lastStepS, ...reply } = await EngineChannel.start(
    { ...choice, gpus: 1 },
    () => ended.aborted,
    run,
  ).catch((error: unknown) => {
    if (!(error instanceof StepInterrupted)) throw error;
    const why = signal.aborted ? 'was stopped' : `did not finish in ${duration(TRIAL_TIMEOUT_MS / 1000)}`;
    throw new HelioError('HELIO-5002', `The check ${why}.`, 'Close other programs, and run it again.');
  });
  return {
    ...reply,
    steps: steps.map(({ loss, gradNorm }) => ({ loss: Number(loss), gradNorm: Number(gradNorm) })),
    tokensPerS: (job.batch * job.context) / lastStepS,
    notices,
  };
}
