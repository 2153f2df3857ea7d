import { expect, it } from 'vitest';
import { train } from '../../src/cli/commands/train.ts';

it.each([
  [undefined, { resume: 'my-run' }],
  ['run.yaml', { on: 'market', budget: '20' }],
] as const)('a dry run is refused, instead of training for real, with %s %j', async (file, options) => {
  const context = { json: false, runs: 'no-runs', environment: {} };
  await expect(train(file, { ...options, dryRun: true }, context)).rejects.toThrow('--dry-run cannot be combined');
});
