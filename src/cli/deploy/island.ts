import { posixQuote } from './shell.ts';

/** Describes an island to deploy. This folder only generates files; it starts nothing. */
export interface DeployedIsland {
  readonly name: string;
  readonly nodes: number;
  /** GPUs per node; 0 trains on the CPU. */
  readonly gpus: number;
  /** CPU cores per node. */
  readonly cpus: number;
  /** Memory per node; undefined uses the cluster's default. */
  readonly memoryGiB: number | undefined;
  /** The path of the user's training script on the island; undefined uses the built-in loop. */
  readonly script: string | undefined;
  readonly arguments: readonly string[];
  /** Default: the full island if the deployment and the target's software allow it, else the Python island. */
  readonly type?: 'full' | 'python' | undefined;
}

/** CPU cores for one rank's training, data loading and communication threads. */
export const CORES_PER_RANK = 4;
/** How often a failed island is restarted, before its script exits and the supervisor takes over. */
export const MAX_RESTARTS = 5;
/**
 * How long each of torchrun's attempts retries an unreachable host. The limit stops a finished run from holding GPUs for
 * days. All attempts together wait an hour, as the full island does by default.
 */
const RETRY_TIMEOUT_S = 600;

/**
 * POSIX shell lines that run before the island starts. `HELIOTROPE_STATE` must name a persistent folder.
 *
 * The coordinator binds an island's name to its key, so a random name is generated once and stored beside the key. One
 * file can therefore start islands in several clusters.
 */
export const identity = (name: string): string => `export HELIOTROPE_NAME HELIOTROPE_STATE
mkdir -p "$HELIOTROPE_STATE"
# The name is stored beside the key, so that a restart rejoins as the same island.
[ -s "$HELIOTROPE_STATE/name" ] || echo "${name}-$(od -An -N2 -tx1 /dev/urandom | tr -d ' ')" > "$HELIOTROPE_STATE/name"
[ -n "\${HELIOTROPE_NAME:-}" ] || read -r HELIOTROPE_NAME < "$HELIOTROPE_STATE/name"
# Without this, restarted ranks wait for the dead ones.
export TORCH_DISABLE_SHARE_RDZV_TCP_STORE=1`;

/**
 * The command that starts one node's ranks of a Python island. It uses only option names that every release accepts.
 * `endpoint` has the rendezvous arguments, unused for a single node.
 */
export function torchrun(
  { name, nodes, gpus, script, arguments: args }: DeployedIsland,
  endpoint: readonly string[],
): string {
  const program =
    script === undefined
      ? `-m heliotrope join --device ${gpus === 0 ? 'cpu' : 'cuda'} --name "$HELIOTROPE_NAME" --reconnect-timeout ${RETRY_TIMEOUT_S}`
      : posixQuote(forTorchrun(script));
  return [
    `torchrun --nnodes=${nodes} --nproc-per-node=${Math.max(1, gpus)} --max-restarts=${MAX_RESTARTS}`,
    nodes === 1 ? '--standalone' : ['--rdzv-backend=c10d', `--rdzv-id=${name}`, ...endpoint].join(' '),
    [program, ...args.map((each) => posixQuote(forTorchrun(each)))].join(' '),
  ].join(' \\\n  ');
}

/** torchrun substitutes `$local_rank` in arguments, and reads `$$` as `$` (torch.distributed.elastic.utils.macros). */
const forTorchrun = (argument: string): string => argument.replaceAll('$', () => '$$');
