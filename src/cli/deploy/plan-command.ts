import { existsSync, readdirSync, statSync } from 'node:fs';
import path from 'node:path';
import type { Command } from 'commander';
import { HelioError } from '../../util/errors.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { integer } from '../../util/format.ts';
import { JSON_OPTION, like } from '../common/arguments.ts';
import { type CommandCallbacks, type CommandContext, print, printJson, tell } from '../common/context.ts';
import { exchangeGibPerNode, type PlannedRunOptions, plannedFiles, portOf, readPlan } from './planned-run.ts';
import { posixQuote } from './shell.ts';

type DeployPlanOptions = PlannedRunOptions & { readonly out: string };

const IMAGE = like(/^[a-z0-9][\w./:@-]*$/, 'It must be like registry.example.org/me/image:1.');

export function addPlanCommand(deploy: Command, { finish, context, isJson }: CommandCallbacks): void {
  deploy
    .command('plan <plan.json>')
    .description('the host, merge workers and islands of `heliotrope plan --json`, for Slurm or Kubernetes')
    .requiredOption('--out <folder>', 'new folder for the files')
    .requiredOption(
      '--announce <host:port>',
      'address at which islands and workers reach the host',
      like(/^([\w.-]+|\[[0-9a-f:]+\]):\d{1,5}$/, 'It must be like train.example.org:7420.'),
    )
    .requiredOption(
      '--blobs <url>',
      's3://BUCKET/PREFIX for slices and checkpoints',
      like(/^s3:\/\/[\w.-]+(\/[\w./-]*)?$/, 'It must be like s3://BUCKET/PREFIX.'),
    )
    .option(
      '--store <url>',
      "postgres://USER@HOST:PORT/DATABASE for the run's event log; default: a file on the host",
      like(
        /^postgres(ql)?:\/\/([^:@/\s]+@)?[^@\s]+$/,
        'It must be like postgres://USER@HOST/DATABASE. Set the password in PGPASSWORD.',
      ),
    )
    .option(
      '--name <name>',
      "the run's name",
      like(/^[a-z]([a-z0-9-]{0,38}[a-z0-9])?$/, 'It must have up to 40 lower-case letters, digits and dashes.'),
      'large',
    )
    .option(
      '--script <file>',
      'path of your training script on the islands',
      like(/^[^-]/, 'It must be a file.'),
      'train.py',
    )
    .option('--image <image>', 'for Kubernetes: container image built from deploy/Dockerfile', IMAGE)
    .option('--island-image <image>', 'for Kubernetes: container image with your training script', IMAGE)
    .option(...JSON_OPTION)
    .hook('preAction', (_, self) => {
      if (self.opts().json === true) isJson();
    })
    .action((file: string, options: DeployPlanOptions) => finish(deployPlan(file, options, context())));
}

/** Writes the files of a plan into a new folder, and says in which order to start them. */
export function deployPlan(file: string, options: DeployPlanOptions, { json }: CommandContext): number {
  const { out, name, image, islandImage, store } = options;
  if ((image === undefined) !== (islandImage === undefined))
    throw new HelioError(
      'HELIO-1006',
      `Kubernetes needs two images, and ${image === undefined ? '--image' : '--island-image'} is missing.`,
      'Give both, or neither for Slurm.',
    );
  if (/[?&]\w*(password|secret|token)/i.test(store ?? ''))
    throw new HelioError(
      'HELIO-1006',
      '--store contains a secret, which would be in the files.',
      'Set PGPASSWORD instead.',
    );
  const port = portOf(options);
  if (port < 1 || port > 65_535)
    throw new HelioError('HELIO-1006', `--announce has the port ${port}.`, 'Use a port from 1 to 65535, such as 7420.');
  if (existsSync(out) && !statSync(out).isDirectory())
    throw new HelioError('HELIO-1006', `--out ${out} is a file.`, 'Name a new folder.');
  if (existsSync(out) && readdirSync(out).length > 0)
    throw new HelioError('HELIO-1006', `--out ${out} is not empty.`, 'Name a new folder.');
  const plan = readPlan(file);
  const files = plannedFiles(plan, options);
  for (const [relative, text] of files) writeFileAtomic(path.join(out, relative), text);
  if (json) printJson({ folder: out, files: [...files.keys()] });
  else for (const relative of files.keys()) print(path.join(out, relative));
  const at = (relative: string): string => posixQuote(path.join(out, relative));
  const steps =
    image === undefined
      ? [
          `On the host, with the keys of the stores in the environment: sh ${at('host.sh')}`,
          plan.workers &&
            `With the workers' link that it prints: HELIOTROPE_WORKER_LINK='LINK' sbatch ${at('workers.sbatch')}`,
          `At each site, with the invitation that it prints: HELIOTROPE_INVITATION='LINK' sbatch --mem=SIZE ${at('island-N.sbatch')}`,
        ]
      : [
          `Put the keys of the stores into the Secret heliotrope-stores, then: kubectl apply -k ${at('host')}`,
          plan.workers &&
            "With the workers' link from `kubectl logs coordinator-0`: kubectl create secret generic merge-workers --from-literal=link='LINK'",
          `At each site, with the invitation from that log in the Secret island-N-invitation (key: link): kubectl apply -f ${at('island-N.yaml')}`,
        ];
  tell(`The files of ${name} contain no link and no key.`);
  for (const [i, step] of steps.filter((each) => each !== undefined).entries()) tell(`${i + 1}. ${step}`);
  const place = image === undefined ? 'on every node' : `in ${islandImage}`;
  tell(
    `The islands run your own ${options.script}, which must be ${place}, call heliotrope.join, and train the plan's model on batches of ${integer(plan.batchTokens)} tokens.`,
  );
  const exchangeGib = exchangeGibPerNode(plan);
  tell(
    `Their files request no memory. Set ${image === undefined ? '--mem' : 'resources.requests.memory'} to what the script needs on a node${exchangeGib === undefined ? ', with its exchange' : `, plus ${exchangeGib} GiB for the exchange`}.`,
  );
  return 0;
}
