import { cnn } from './cnn.ts';
import { gpt2 } from './gpt2.ts';
import { llama } from './llama.ts';
import { mistral } from './mistral.ts';
import { mlp } from './mlp.ts';
import { qwen2 } from './qwen2.ts';
import { qwen3 } from './qwen3.ts';

/** The embedded engine's model families by their name in run files and reports. */
export const FAMILIES = { llama, gpt2, mistral, qwen2, qwen3, mlp, cnn } as const;
