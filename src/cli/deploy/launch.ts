import { type DeployedIsland, MAX_RESTARTS, torchrun } from './island.ts';
import { PYTHON_ISLAND_LACKS, startsFullIsland } from './island-type.ts';
import { posixQuote } from './shell.ts';

/** The POSIX shell lines that start either island type. They follow `identity`, and end the script. */

/** How a target runs each island type. Both functions return shell lines that exit or exec. */
interface Launcher {
  readonly python: (command: string) => string;
  readonly full: (command: string) => string;
  /** Options of `heliotrope join` that depend on the target. */
  readonly fullOptions: readonly string[];
  /** torchrun's rendezvous arguments, unused for a single node. */
  readonly endpoint: readonly string[];
}

/** Fails without the `heliotrope` command, and with a release that has no PyTorch engine. */
const HAS_FULL_ISLAND = 'heliotrope join --help 2>/dev/null | grep -q -e --engine';

/** The software on the target is unknown until the script runs, so the script itself falls back to the Python island. */
function launch(island: DeployedIsland, { python, full, fullOptions, endpoint }: Launcher): string {
  const pythonIsland = python(torchrun(island, endpoint));
  if (!startsFullIsland(island)) return pythonIsland;
  // The last value of an option counts, so the user's arguments override ours.
  const command = ['heliotrope join --engine pytorch', ...fullOptions, ...island.arguments.map(posixQuote)].join(' ');
  if (island.type === 'full') return full(command);
  return `if ! ${HAS_FULL_ISLAND}; then
  echo "Starting the Python island, because no heliotrope command with the PyTorch engine is installed here." >&2
  echo "The Python island lacks ${PYTHON_ISLAND_LACKS}." >&2
  ${pythonIsland}
fi
${full(command)}`;
}

const exec = (command: string): string => `exec ${command}`;

/** For a container, which sees only its own NVIDIA GPUs, and which its platform restarts. */
export const launchInContainer = (island: DeployedIsland, endpoint: readonly string[]): string =>
  launch(island, {
    python: exec,
    full: (command) => ['export HELIOTROPE_HOME="$HELIOTROPE_STATE"', FOLDER_PER_RUN, exec(command)].join('\n'),
    // Without a CPU limit, a container sees all cores of its node.
    fullOptions: [`--device ${island.gpus === 0 ? 'cpu' : 'cuda'}`, `--threads ${island.cpus}`],
    endpoint,
  });

/**
 * For a host or a Slurm node. The script must define the shell function `start`, which runs its arguments as a command
 * and returns that command's exit status.
 */
export const launchOnHost = (
  island: DeployedIsland,
  { python, endpoint }: Pick<Launcher, 'python' | 'endpoint'>,
): string =>
  launch(island, {
    python,
    full: (command) =>
      [USE_ACTIVE_PYTHON, FOLDER_PER_RUN, ...limitGpus(island.gpus), restartAfterCrash(command)].join('\n'),
    fullOptions: [`--device ${island.gpus === 0 ? 'cpu' : 'dml'}`],
    endpoint,
  });

/** Without such a Python, `HELIOTROPE_HOME` must stay as it is, because it holds the managed PyTorch install. */
const USE_ACTIVE_PYTHON = `# Where the Python package is installed, use its PyTorch, and keep checkpoints and base models with the key.
has_package='import importlib.util as u, sys; sys.exit(not all(map(u.find_spec, ("torch", "heliotrope"))))'
if [ -z "\${HELIOTROPE_PYTHON:-}" ] && python3 -P -c "$has_package" 2>/dev/null; then
  HELIOTROPE_PYTHON=$(command -v python3)
  export HELIOTROPE_PYTHON
fi
[ -z "\${HELIOTROPE_PYTHON:-}" ] || export HELIOTROPE_HOME="\${HELIOTROPE_HOME:-$HELIOTROPE_STATE}"`;

/** The full island reads `HELIOTROPE_STATE` as `--state`, a folder that holds the checkpoints of only one run. */
const FOLDER_PER_RUN = `# Both island types use the same key. Each run gets a folder of its own in HELIOTROPE_HOME.
export HELIOTROPE_KEY_FILE="\${HELIOTROPE_KEY_FILE:-$HELIOTROPE_STATE/island.key}"
unset HELIOTROPE_STATE`;

function limitGpus(gpus: number): readonly string[] {
  if (gpus === 0) return [];
  const first = Array.from({ length: gpus }, (_, i) => i).join(',');
  return [
    "# The island trains on all GPUs that it sees. --device dml accepts any vendor's, and fails if there is none.",
    `CUDA_VISIBLE_DEVICES=$(echo "\${CUDA_VISIBLE_DEVICES-${first}}" | cut -d, -f1-${gpus})`,
    'export CUDA_VISIBLE_DEVICES',
  ];
}

/** Does for the full island what torchrun does for the Python island. */
const restartAfterCrash = (command: string): string => `restarts=0
while :; do
  start ${command} && exit 0
  status=$?
  # Restart after a failure (1) or a crash (SIGABRT to SIGSEGV), but not after a usage error, a refusal or a stop.
  case $status in 1 | 13[4-9]) ;; *) exit "$status" ;; esac
  [ "$restarts" -lt ${MAX_RESTARTS} ] || exit "$status"
  restarts=$((restarts + 1))
  echo "The island failed with status $status. Restart $restarts of ${MAX_RESTARTS}." >&2
done`;
