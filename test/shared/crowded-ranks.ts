import { writeFileSync } from 'node:fs';
import path from 'node:path';

/** CPU ranks plan for an equal share of the machine's free memory. Among this many, no model fits. */
export const CROWDED = { LOCAL_WORLD_SIZE: '1000000' } as const;

/**
 * The environment in which the ranks of torchrun shard even a tiny model. torchrun sets their number itself, so they
 * start through a script in `folder`.
 */
export function crowdedRanks(python: string, folder: string): Readonly<Record<string, string>> {
  const script = path.join(folder, 'crowded-python');
  const quoted = `'${python.replaceAll("'", String.raw`'\''`)}'`;
  writeFileSync(script, `#!/bin/sh\nLOCAL_WORLD_SIZE=${CROWDED.LOCAL_WORLD_SIZE} exec ${quoted} "$@"\n`, {
    mode: 0o755,
  });
  return { PYTHON_EXEC: script };
}
