import type { DeployedIsland } from './island.ts';

/** Decides whether a deployment starts the full island (`heliotrope join`) or the Python island. */

/** Options of `heliotrope-island join` that `heliotrope join` also has. */
const SHARED_OPTIONS: readonly string[] =
  '--name --device --threads --data --site --state --reconnect-timeout --no-evaluate --exit-on-stdin-close --quiet'.split(
    ' ',
  );
/** deploy/island-entrypoint.sh has the same two lists. */
const PYTHON_OPTIONS: readonly string[] = ['--compile', '--no-compile', '--exact', '--invitation-file'];
const PYTHON_DEVICES: readonly string[] = ['xpu', 'mps'];

/** The features that a run cannot use on the Python island, in short. The manual has the complete list. */
export const PYTHON_ISLAND_LACKS = 'reinforcement learning, verification and hand-over';

/** Why only the Python island can run this deployment, as a clause; undefined if the full island can. */
export function pythonIslandReason({ script, nodes, arguments: words }: DeployedIsland): string | undefined {
  if (script !== undefined) return 'it runs your own script';
  if (nodes > 1) return `it spans ${nodes} nodes, and the full island uses the GPUs of one node`;
  const option = pythonOptionIn(words);
  return option && `only the Python island accepts ${option}`;
}

function pythonOptionIn(words: readonly string[]): string | undefined {
  for (const [i, word] of words.entries()) {
    const [name = '', value = words[i + 1] ?? ''] = word.split('=');
    if (name === '--device' && PYTHON_DEVICES.includes(value)) return `--device ${value}`;
    if (!/^--./.test(name) || SHARED_OPTIONS.includes(name)) continue;
    // Python's argparse also accepts the prefix of an option.
    if ([...PYTHON_OPTIONS, ...SHARED_OPTIONS].some((option) => option.startsWith(name))) return name;
  }
  return undefined;
}

export const startsFullIsland = (island: DeployedIsland): boolean =>
  island.type !== 'python' && pythonIslandReason(island) === undefined;
