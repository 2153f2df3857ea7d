/** The options that choose an island's engine. This file has no imports, so that parsing arguments stays fast. */

/** `cuda`, `coreml` and `dml` name a kind of GPU, on which the fastest working engine is used. */
export const DEVICE_OPTIONS = ['auto', 'cpu', 'cuda', 'dml', 'coreml', 'webgpu'] as const;
export const ENGINE_OPTIONS = ['embedded', 'pytorch'] as const;

export interface EngineOptions {
  /** Default: `auto`. */
  readonly device?: (typeof DEVICE_OPTIONS)[number];
  /** Default: the fastest that works. */
  readonly engine?: (typeof ENGINE_OPTIONS)[number];
  /** Consents to the download of PyTorch. */
  readonly yes?: boolean;
}

/** The options as command-line arguments, without defaults. */
export const engineArguments = ({ device = 'auto', engine, yes }: EngineOptions): readonly string[] => [
  ...(device === 'auto' ? [] : ['--device', device]),
  ...(engine === undefined ? [] : ['--engine', engine]),
  ...(yes === true ? ['--yes'] : []),
];
