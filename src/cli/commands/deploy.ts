import { type Command, Option } from 'commander';
import { HelioError } from '../../util/errors.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { JSON_OPTION, like, number, whole } from '../common/arguments.ts';
import { type CommandCallbacks, type CommandContext, printJson, type Registrar, tell } from '../common/context.ts';
import { akashSdl } from '../deploy/akash.ts';
import { hostScript, slurmScript, stateFolder } from '../deploy/host.ts';
import { CORES_PER_RANK, type DeployedIsland } from '../deploy/island.ts';
import { PYTHON_ISLAND_LACKS, pythonIslandReason, startsFullIsland } from '../deploy/island-type.ts';
import { asYaml, type ClusterTarget, job, jobSet, secretOf, trainJob } from '../deploy/kubernetes.ts';
import { addPlanCommand } from '../deploy/plan-command.ts';
import { posixQuote } from '../deploy/shell.ts';

export type DeployKind = 'torchrun' | 'slurm' | 'kubernetes' | 'jobset' | 'trainjob' | 'akash';

/** Options that a target does not have are undefined. */
export interface DeployOptions {
  readonly name: string;
  readonly gpus: number;
  readonly script?: string;
  /** The island type. Default: the full island where it can run, else the Python island. */
  readonly island?: 'full' | 'python';
  readonly nodes?: number;
  readonly cpus?: number;
  /** Memory per node in GiB. */
  readonly memory?: number;
  readonly image?: string;
  readonly namespace?: string;
  readonly claim?: string;
  /** Maximum price per hour in ACT, the Akash marketplace's currency. */
  readonly maxPrice?: number;
  readonly out?: string;
}

export function registerDeploy(registrar: Registrar): void {
  const { command } = registrar;
  const deploying = command(
    'deploy',
    'generate the files that start an island, or a planned run, on a GPU host, on Slurm or on Kubernetes',
    '  heliotrope deploy torchrun --gpus 8 --out island.sh\n  heliotrope deploy slurm --nodes 2 --gpus 8 --script train.py --out island.sbatch -- --epochs 3\n  heliotrope deploy kubernetes --gpus 8 --image registry.example.org/me/island:1 | kubectl apply -f -\n  heliotrope deploy plan plan.json --announce train.example.org:7420 --blobs s3://runs --out large',
  );
  addDeployCommands(deploying, registrar);
  addPlanCommand(deploying, registrar);
}

/** Prints or writes a file that starts an island. It omits the invitation; stderr says how to supply it. */
export function deploy(
  kind: DeployKind,
  words: readonly string[],
  options: DeployOptions,
  context: CommandContext,
): number {
  validateArguments(words, options.script);
  const { name, gpus, script, nodes = 1, cpus = CORES_PER_RANK * Math.max(1, gpus), memory } = options;
  const island: DeployedIsland = {
    name,
    nodes,
    gpus,
    cpus,
    memoryGiB: memory,
    script,
    arguments: words,
    type: options.island,
  };
  validateType(island);
  const file = render(kind, island, options);
  if (options.out !== undefined) writeFileAtomic(options.out, file);
  if (context.json) printJson({ kind, name, island: startsFullIsland(island) ? 'full' : 'python', file });
  // Not `print`, which would rewrite the `heliotrope` commands in the file.
  else if (options.out === undefined) process.stdout.write(file);
  const isHost = kind === 'torchrun' || kind === 'slurm';
  tell(describeType(island, isHost));
  tell(
    isHost
      ? hostInstructions(kind, options)
      : kind === 'akash'
        ? akashInstructions(options)
        : clusterInstructions(options),
  );
  return 0;
}

/** @throws HelioError HELIO-1006 if the arguments contain an invitation or are invalid for the built-in loop */
function validateArguments(words: readonly string[], script: string | undefined): void {
  if ([script ?? '', ...words].some((word) => /invitation=(?!none\b)/.test(word))) {
    throw new HelioError(
      'HELIO-1006',
      'An invitation is secret, and anyone who can read the file would have it.',
      'Remove the link. The command prints how to supply it separately.',
    );
  }
  const [first] = words;
  if (script === undefined && first !== undefined && !first.startsWith('-')) {
    throw new HelioError(
      'HELIO-1006',
      `The built-in training loop takes only options, and ${JSON.stringify(first)} is not an option.`,
      'To use your own training script, pass it with --script.',
    );
  }
}

/** @throws HelioError HELIO-1006 if the full island is requested and cannot run this deployment */
function validateType(island: DeployedIsland): void {
  const reason = pythonIslandReason(island);
  if (island.type === 'full' && reason !== undefined)
    throw new HelioError(
      'HELIO-1006',
      `--island full cannot run this deployment, because ${reason}.`,
      island.script === undefined && island.nodes > 1
        ? 'Deploy one island per node, or remove --island full.'
        : 'Remove --island full to start the Python island.',
    );
}

/** Says which island type the file starts, and why. */
function describeType(island: DeployedIsland, isHost: boolean): string {
  if (!startsFullIsland(island))
    return `The file starts the Python island, because ${pythonIslandReason(island) ?? '--island python is set'}.
The Python island lacks ${PYTHON_ISLAND_LACKS}.`;
  const needs = isHost
    ? 'Its machine needs Heliotrope and PyTorch (`heliotrope pytorch install`).'
    : 'Build its image from deploy/Dockerfile.torch of this release.';
  const fallback = `\nIf the ${isHost ? 'machine' : 'image'} has only the Python package, the file starts the Python island and logs that.`;
  return `The file starts the full island with the PyTorch engine.\n${needs}${island.type === 'full' ? '' : fallback}`;
}

function render(kind: DeployKind, island: DeployedIsland, options: DeployOptions): string {
  switch (kind) {
    case 'torchrun':
      return hostScript(island);
    case 'slurm':
      return slurmScript(island);
    case 'kubernetes':
      return asYaml(job(island, clusterTargetOf(options)));
    case 'jobset':
      return asYaml(jobSet(island, clusterTargetOf(options)));
    case 'trainjob':
      return asYaml(trainJob(island, clusterTargetOf(options)));
    case 'akash':
      return akashSdl(island, clusterTargetOf(options).image, options.maxPrice ?? defaultPrice(island));
  }
}

function clusterTargetOf({ image, namespace, claim }: DeployOptions): ClusterTarget {
  if (image !== undefined) return { image, namespace, claim };
  throw new HelioError(
    'HELIO-1006',
    'This target needs a container image, and --image is missing.',
    'Build one from deploy/Dockerfile.torch, push it to a registry that the cluster can pull from, and pass it: --image registry.example.org/me/island:1.',
  );
}

const outputName = ({ out }: DeployOptions): string => (out === undefined ? 'FILE' : posixQuote(out));

function hostInstructions(kind: 'torchrun' | 'slurm', options: DeployOptions): string {
  const folder = stateFolder(options.name);
  return `The file does not contain the invitation. On the island's machine, paste the link and press Ctrl-D:
  (umask 077; mkdir -p ${folder}; cat > ${folder}/invitation)
Then: ${kind === 'slurm' ? 'sbatch' : 'sh'} ${outputName(options)}`;
}

/** A typical hourly price on Akash: per large GPU, or for a few CPU cores. */
const defaultPrice = ({ gpus }: DeployedIsland): number => (gpus === 0 ? 0.2 : 3 * gpus);

const akashInstructions = (options: DeployOptions): string =>
  `The file does not contain the invitation. Put the link after HELIOTROPE_INVITATION= in ${outputName(options)}: the machine's
provider can read it, and the blockchain stores only a hash. Then deploy it: https://console.akash.network, or provider-services.`;

function clusterInstructions(options: DeployOptions): string {
  const { name, namespace, claim, nodes = 1 } = options;
  const shared = `\nAll ${nodes} nodes write to the claim ${claim}: its access mode must be ReadWriteMany.`;
  const storage =
    claim === undefined
      ? '\nWithout --claim, a replaced pod joins as a new island and downloads the base model again.'
      : nodes === 1
        ? ''
        : shared;
  return `The file does not contain the invitation. Once in each cluster, with the link in a file \`invitation\`:
  tr -d '\\n' < invitation | kubectl create secret generic ${secretOf(name)} --from-file=link=/dev/stdin${namespace === undefined ? '' : ` --namespace ${namespace}`}
Then: kubectl apply -f ${outputName(options)}. For another cluster, add --context NAME to both commands.${storage}`;
}

export function addDeployCommands(places: Command, { finish, context, isJson }: CommandCallbacks): void {
  const deployed = (kind: DeployKind, description: string): Command =>
    places
      .command(`${kind} [arguments...]`)
      .description(`${description}; arguments after -- go to the script or to the built-in training loop`)
      .option(
        '--name <name>',
        "job name, also the prefix of the island's name",
        // Short enough to remain a DNS label with the suffix that Kubernetes adds for a pod.
        like(
          /^[a-z]([a-z0-9-]{0,38}[a-z0-9])?$/,
          'It must have up to 40 lower-case letters, digits and dashes, and begin with a letter.',
        ),
        'island',
      )
      .option('--gpus <n>', 'GPUs per node; 0 trains on the CPU', whole(0, 64), 1)
      .option(
        '--script <file>',
        'path of your training script on the island; default: the built-in training loop',
        like(/^[^-]/, 'It must be a file, such as train.py. Pass its arguments after --.'),
      )
      .addOption(
        new Option('--island <type>', 'island type; default: full, or python where the full island cannot run').choices(
          ['full', 'python'],
        ),
      )
      .option('--out <file>', 'file to write; default: stdout')
      .option(...JSON_OPTION)
      .hook('preAction', (_, self) => {
        if (self.opts().json === true) isJson();
      })
      .action((args: readonly string[], options: DeployOptions) => finish(deploy(kind, args, options, context())));
  const withNodes = (kind: DeployKind, description: string): Command =>
    deployed(kind, description)
      .option('--nodes <n>', 'number of nodes in the island', whole(1, 1_000), 1)
      .option('--cpus <n>', 'CPU cores per node; default: 4 per GPU', whole(1, 1_024))
      .option('--memory <GiB>', "memory per node; default: the cluster's default", whole(1, 65_536));
  deployed('torchrun', 'a shell script for one host');
  const image = [
    '--image <image>',
    'container image built from deploy/Dockerfile.torch',
    like(/^[a-z0-9][\w./:@-]*$/, 'It must be like registry.example.org/me/island:1.'),
  ] as const;
  deployed('akash', 'an SDL for the Akash compute marketplace')
    .option(...image)
    .option('--cpus <n>', 'CPU cores; default: 4 per GPU', whole(1, 1_024))
    .option('--memory <GiB>', 'memory; default: 16', whole(1, 65_536))
    .option('--max-price <ACT>', 'maximum price per hour; default: 3 per GPU', number(0.001, 1e6));
  withNodes('slurm', 'a script for sbatch');
  for (const [kind, description] of [
    ['kubernetes', 'a Job for any cluster'],
    ['jobset', 'a JobSet, for clusters with the JobSet controller'],
    ['trainjob', 'a TrainJob, for clusters with Kubeflow Trainer'],
  ] as const)
    withNodes(kind, description)
      .option(...image)
      .option(
        '--namespace <name>',
        'namespace in the cluster',
        like(/^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/, 'It must have lower-case letters, digits and dashes.'),
      )
      .option(
        '--claim <name>',
        "PersistentVolumeClaim for the island's key, checkpoints and cached base models; default: they are deleted with the pod",
        like(/^[a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?$/, 'It must have lower-case letters, digits, dots and dashes.'),
      );
}
