import * as fc from 'fast-check';
import type { DeployedIsland } from '../../../src/cli/deploy/island.ts';

/** Strings with a special meaning in shells, YAML, Kubernetes, Slurm or torchrun. */
const STRANGE = [
  "it's",
  '"',
  '$',
  '$$',
  '$HOME',
  '$(id)',
  '$(HELIOTROPE_STATE)',
  `$\{local_rank}`,
  '$local_rank',
  '`id`',
  '\\',
  '\n',
  '\t',
  ' ',
  '',
  '#',
  '&',
  '|',
  ';',
  '*',
  '~',
  '!',
  '%',
  '-',
  '--',
  ': ',
  '---',
  'é',
  '太陽',
];

export const words: fc.Arbitrary<readonly string[]> = fc.array(
  fc.array(fc.oneof(fc.constantFrom(...STRANGE), fc.string()), { maxLength: 4 }).map((parts) => parts.join('')),
  { maxLength: 4 },
);

export const names = fc.stringMatching(/^[a-z]([a-z0-9-]{0,38}[a-z0-9])?$/);

export const islands: fc.Arbitrary<DeployedIsland> = fc.record({
  name: names,
  nodes: fc.integer({ min: 1, max: 1_000 }),
  gpus: fc.integer({ min: 0, max: 64 }),
  cpus: fc.integer({ min: 1, max: 1_024 }),
  memoryGiB: fc.option(fc.integer({ min: 1, max: 65_536 }), { nil: undefined }),
  script: fc.option(fc.constantFrom('train.py', '/srv/my scripts/train $1.py'), { nil: undefined }),
  arguments: words,
});

/** Two nodes with two GPUs each, and a user script. */
export const ISLAND: DeployedIsland = {
  name: 'attic',
  nodes: 2,
  gpus: 2,
  cpus: 8,
  memoryGiB: undefined,
  script: 'train.py',
  arguments: [],
};
