/**
 * Benchmarks drive the commands as a user does, and see only what those print. These are the phrases that they look for,
 * each with the file that prints it. A test checks the pairs, so that a reworded message does not fail hours into a run.
 */
export const PRINTED = {
  offered: { phrase: 'offered as', by: 'src/cli/market/provide.ts' },
  communityServes: { phrase: 'community invite', by: 'src/cli/commands/serve.ts' },
  quantizes: { phrase: 'quantizing the ', by: 'src/island/node/storage/fetch-base.ts' },
  pyTorchPlan: { phrase: 'PyTorch uses ', by: 'python/src/heliotrope/engine/operations.py' },
  streamedLayers: { phrase: ' streamed', by: 'python/src/heliotrope/builtin/plan.py' },
  sharded: { phrase: 'sharded', by: 'python/src/heliotrope/builtin/plan.py' },
  lostOptimizerState: { phrase: 'optimizer state', by: 'src/coordinator/features/hand-over/server.ts' },
} as const;
