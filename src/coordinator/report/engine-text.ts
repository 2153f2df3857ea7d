import type { EngineReport } from '../../exchange/protocol/engine-report.ts';

/** `PyTorch on NVIDIA GeForce RTX 4090, bfloat16`. Untrusted text. */
export const describeEngine = ({ name, device, precision }: EngineReport): string =>
  `${name === 'pytorch' ? 'PyTorch' : `${name} engine`} on ${device}, ${precision}`;
