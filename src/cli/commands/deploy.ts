import { writeFileSync } from 'node:fs';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { type CommandContext, printJson, tell } from '../context.ts';
import { akashSdl } from '../deploy/akash.ts';
import { hostScript, slurmScript, stateFolder } from '../deploy/host.ts';
import type { DeployedIsland } from '../deploy/island.ts';
import { asYaml, type ClusterPlace, job, jobSet, secretOf, trainJob } from '../deploy/kubernetes.ts';
import { word } from '../deploy/shell.ts';

export type DeployKind = 'torchrun' | 'slurm' | 'kubernetes' | 'jobset' | 'trainjob' | 'akash';

/** What a kind has no option for is left out. */
export interface DeployOptions {
  readonly name: string;
  readonly gpus: number;
  readonly script?: string;
  readonly nodes?: number;
  readonly cpus?: number;
  /** GiB. */
  readonly memory?: number;
  readonly image?: string;
  readonly namespace?: string;
  readonly claim?: string;
  /** ACT an hour. */
  readonly maxPrice?: number;
  readonly out?: string;
}

/** For a rank's own threads, its loader's and its exchange. */
const CORES_OF_A_RANK = 4;

/** Prints or writes a file that starts a PyTorch island. The invitation is no part of it; how it gets there is told beside it. */
export function deploy(
  kind: DeployKind,
  words: readonly string[],
  options: DeployOptions,
  context: CommandContext,
): number {
  requireProper(words, options.script);
  const { name, gpus, script, nodes = 1, cpus = CORES_OF_A_RANK * Math.max(1, gpus), memory } = options;
  const island: DeployedIsland = { name, nodes, gpus, cpus, memoryGiB: memory, script, arguments: words };
  const file = written(kind, island, options);
  if (options.out !== undefined) save(options.out, file);
  if (context.json) printJson({ kind, name, file });
  // Not by `print`: it would write the commands in it as they are typed here.
  else if (options.out === undefined) process.stdout.write(file);
  tell(
    kind === 'akash'
      ? toAkash(options)
      : kind === 'torchrun' || kind === 'slurm'
        ? toOwnHost(kind, options)
        : toClusters(options),
  );
  return 0;
}

function save(out: string, file: string): void {
  try {
    writeFileSync(out, file);
  } catch (error) {
    throw explainSystemError(error, `write ${out}`);
  }
}

/** @throws HelioError HELIO-1006 when the file would give the invitation away, or start what cannot start */
function requireProper(words: readonly string[], script: string | undefined): void {
  if ([script ?? '', ...words].some((word) => /invitation=(?!none\b)/.test(word))) {
    throw new HelioError(
      'HELIO-1006',
      'An invitation is secret, and whoever reads the file would have it.',
      'Leave the link out: how to hand it over is told beside the file.',
    );
  }
  const [first] = words;
  if (script === undefined && first !== undefined && !first.startsWith('-')) {
    throw new HelioError(
      'HELIO-1006',
      `Our own training loop has options only, and ${JSON.stringify(first)} is none.`,
      'To train with a script of yours, name it with --script.',
    );
  }
}

function written(kind: DeployKind, island: DeployedIsland, options: DeployOptions): string {
  switch (kind) {
    case 'torchrun':
      return hostScript(island);
    case 'slurm':
      return slurmScript(island);
    case 'kubernetes':
      return asYaml(job(island, placeOf(options)));
    case 'jobset':
      return asYaml(jobSet(island, placeOf(options)));
    case 'trainjob':
      return asYaml(trainJob(island, placeOf(options)));
    case 'akash':
      return akashSdl(island, placeOf(options).image, options.maxPrice ?? usualPrice(island));
  }
}

function placeOf({ image, namespace, claim }: DeployOptions): ClusterPlace {
  if (image !== undefined) return { image, namespace, claim };
  throw new HelioError(
    'HELIO-1006',
    'A cluster needs a container image, and --image names none.',
    'Build one from deploy/Dockerfile.torch, push it to a registry that the cluster reads, and name it: --image registry.example.org/me/island:1.',
  );
}

const placeIn = ({ out }: DeployOptions): string => (out === undefined ? 'FILE' : word(out));

function toOwnHost(kind: 'torchrun' | 'slurm', options: DeployOptions): string {
  const folder = stateFolder(options.name);
  return `The invitation is no part of this file. Where the island runs, paste the link and press Ctrl-D:
  (umask 077; mkdir -p ${folder}; cat > ${folder}/invitation)
Then: ${kind === 'slurm' ? 'sbatch' : 'sh'} ${placeIn(options)}`;
}

/** What one GPU of the larger kinds costs there an hour, and a few cores without one. */
const usualPrice = ({ gpus }: DeployedIsland): number => (gpus === 0 ? 0.2 : 3 * gpus);

const toAkash = (options: DeployOptions): string =>
  `The invitation is no part of this file. Write the link behind HELIOTROPE_INVITATION= in ${placeIn(options)}: whoever leases
you the machine reads it, and the chain has a hash alone. Then deploy it: https://console.akash.network, or provider-services.`;

function toClusters(options: DeployOptions): string {
  const { name, namespace, claim, nodes = 1 } = options;
  const shared = `\nAll ${nodes} nodes write to the claim ${claim}: its access mode must be ReadWriteMany.`;
  return `The invitation is no part of this file. Once in each cluster, with the link in a file \`invitation\`:
  tr -d '\\n' < invitation | kubectl create secret generic ${secretOf(name)} --from-file=link=/dev/stdin${namespace === undefined ? '' : ` --namespace ${namespace}`}
Then: kubectl apply -f ${placeIn(options)}. For another cluster, add --context NAME to both commands.${claim === undefined || nodes === 1 ? '' : shared}`;
}
