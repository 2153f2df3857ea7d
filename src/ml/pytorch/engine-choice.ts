import type { RowFormat } from '../tensor/quantized-rows.ts';

/** The engine that takes an island's training steps. Plain data, so that it can be sent to a thread. */
export type EngineChoice = { readonly kind: 'embedded' } | PyTorchChoice;

export interface PyTorchChoice {
  readonly kind: 'pytorch';
  /** A Python interpreter that has torch, numpy and safetensors. */
  readonly python: string;
  /** PyTorch's device type: `cpu`, `cuda` (also for ROCm), `xpu` or `mps`. One GPU may be named, as in `cuda:1`. */
  readonly device: string;
  /** Number of devices, each with its own process under torchrun. Default 1. */
  readonly gpus?: number | undefined;
  /** Extra environment variables for Python, such as `CUDA_VISIBLE_DEVICES`. */
  readonly env?: Readonly<Record<string, string>> | undefined;
  /** Whether to train with the embedded engine, and say why, if PyTorch cannot start the run. Default false. */
  readonly fallBack?: boolean | undefined;
  /** The only form in which this engine needs the run's base. Default: the base is stored as it is sent. */
  readonly baseQuantization?: BaseQuantization | undefined;
}

/** How a base is quantized while it is downloaded. Python chooses this (`download_format.py`). */
export interface BaseQuantization {
  readonly format: RowFormat;
  /** The format of each tensor that is quantized. Embeddings and the head have at least eight bits. */
  readonly tensors: Readonly<Record<string, RowFormat>>;
}

/** Starts the message with which an island gives up its engine. */
export const FALLBACK_NOTICE = 'using the embedded engine on the CPU.';
