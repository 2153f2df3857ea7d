/** The files that start a whole run as `heliotrope plan --json` sized it: host, merge workers and islands. */
import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { stringify } from 'yaml';
import { z } from 'zod';
import { MAX_DEVICES_PER_MACHINE, needsWorkers } from '../../api/plan/index.ts';
import { readSource } from '../../coordinator/config/source-file.ts';
import { outerSettingsOf } from '../../coordinator/report/plan-text.ts';
import { NUMBER_CODECS } from '../../exchange/protocol/codec-names.ts';
import { tryParseJson } from '../../util/attempt.ts';
import { HelioError } from '../../util/errors.ts';
import { bytes } from '../../util/format.ts';
import { PACKAGE_FOLDER } from '../../util/package.ts';
import { REQUEUE_DIRECTIVES, slurmScript } from './host.ts';
import { CORES_PER_RANK, type DeployedIsland } from './island.ts';
import { asYaml, job } from './kubernetes.ts';
import { posixQuote } from './shell.ts';

const positive = z.int().min(1);
const size = z.number().min(0);

const questionSchema = z.object({
  model: z.object({ parameters: size, adapter: z.object({ parameters: size }).optional() }),
});

const planSchema = z.object({
  islands: z
    .array(z.object({ count: positive.max(1e6), devices: positive, fits: z.boolean(), rankBytes: size.optional() }))
    .min(1),
  innerSteps: positive,
  overlapSteps: z.int().min(0),
  steps: positive,
  batchTokens: size,
  exchange: z.object({
    kind: z.enum(['alone', 'rounds', 'delayed', 'decoupled']),
    fragments: positive,
    codec: z.enum(NUMBER_CODECS),
    topology: z.enum(['star', 'butterfly']).exactOptional(),
  }),
  hostMemoryBytes: size,
  hostDiskBytes: size,
  workers: z.object({ count: positive, memoryBytes: size, diskBytes: size }).optional(),
});
export type DeployedPlan = z.output<typeof planSchema>;

export interface PlannedRunOptions {
  readonly name: string;
  /** HOST:PORT at which islands and workers reach the host. */
  readonly announce: string;
  readonly blobs: string;
  readonly store?: string;
  readonly script: string;
  /** Both are set for Kubernetes, and neither for Slurm. */
  readonly image?: string;
  readonly islandImage?: string;
}

const WRITE_PLAN = 'Write one: `heliotrope plan 107B --islands 4 --json > plan.json`.';

/** @throws HelioError HELIO-1006 unless the file holds a plan that Python islands can follow */
export function readPlan(file: string): DeployedPlan {
  const text = readSource(file, { code: 'HELIO-1006', what: 'plan', where: WRITE_PLAN });
  const { data, error } = z.object({ plan: planSchema, question: questionSchema }).safeParse(tryParseJson(text));
  if (data === undefined) {
    const at = error.issues[0]!.path;
    const why = at.length > 1 ? `: ${at.join('.')} is missing or invalid` : '';
    throw new HelioError('HELIO-1006', `${file} is not the JSON output of a plan${why}.`, WRITE_PLAN);
  }
  const { plan, question } = data;
  if (!plan.islands.every(({ fits }) => fits))
    throw new HelioError(
      'HELIO-1006',
      `The model of the plan in ${file} does not fit the memory of an island's devices.`,
      'Plan again with more or larger devices. Without --json, `heliotrope plan` says how much memory they need.',
    );
  if (plan.exchange.topology === 'butterfly')
    throw new HelioError(
      'HELIO-1006',
      `The plan in ${file} uses peer-to-peer all-reduce, which a training script cannot join.`,
      'Plan again with `reachable: false` in an islands file.',
    );
  if (plan.workers === undefined && needsWorkers((question.model.adapter ?? question.model).parameters))
    throw new HelioError(
      'HELIO-1006',
      `The plan in ${file} is from a version without merge workers, so its host would need ${bytes(plan.hostMemoryBytes)} of memory.`,
      'Run the same `heliotrope plan --json` again with this version.',
    );
  return plan;
}

/**
 * The memory that the exchange needs on each node, in addition to the script's own memory. Undefined if the plan does
 * not say.
 */
export function exchangeGibPerNode({ islands }: DeployedPlan): number | undefined {
  const nodeBytes = islands.map(({ devices, rankBytes = 0 }) => gpusPerNode(devices) * rankBytes);
  return gibibytes(Math.max(...nodeBytes)) || undefined;
}

/** File contents by relative path. None of them holds a link or a password. */
export function plannedFiles(plan: DeployedPlan, options: PlannedRunOptions): ReadonlyMap<string, string> {
  const { image, islandImage } = options;
  const islands = islandsOf(plan, options);
  const runFile = `name: ${options.name}
model: { architecture: external }
islands: ${islands.length}
${plan.exchange.kind === 'alone' ? '' : `outer: ${outerSettingsOf(plan)}\n`}stop: { steps: ${plan.steps} }
`;
  if (image === undefined || islandImage === undefined)
    return new Map([
      ['run.yaml', runFile],
      ['host.sh', hostScript(plan, options)],
      ...(plan.workers === undefined ? [] : [['workers.sbatch', workersScript(plan.workers, options)] as const]),
      ...islands.map((island) => [`${island.name}.sbatch`, slurmScript(island)] as const),
    ]);
  const target = { image: islandImage, namespace: undefined, claim: undefined };
  return new Map([
    ['host/run.yaml', runFile],
    ['host/kustomization.yaml', kustomization(plan, { ...options, image })],
    ...shippedManifests(),
    ...islands.map((island) => [`${island.name}.yaml`, asYaml(job(island, target))] as const),
  ]);
}

/** One rank per device, on the fewest equal nodes. */
function gpusPerNode(devices: number): number {
  let gpus = Math.min(devices, MAX_DEVICES_PER_MACHINE);
  while (devices % gpus !== 0) gpus--;
  return gpus;
}

const islandsOf = ({ islands }: DeployedPlan, { script }: PlannedRunOptions): readonly DeployedIsland[] =>
  islands
    .flatMap(({ count, devices }) => Array.from({ length: count }, () => devices))
    .map((devices, i) => {
      const gpus = gpusPerNode(devices);
      const machines = { nodes: devices / gpus, gpus, cpus: CORES_PER_RANK * gpus, memoryGiB: undefined };
      return { name: `island-${i + 1}`, ...machines, script, arguments: [] };
    });

export const portOf = ({ announce }: PlannedRunOptions): number => Number(announce.split(':').at(-1));
const gibibytes = (bytes: number): number => Math.ceil(bytes / 2 ** 30);
/** A spare takes a lost worker's place without waiting for the scheduler. */
const withSpare = (workers: DeployedPlan['workers']): number => (workers === undefined ? 0 : workers.count + 1);

function hostScript({ workers, hostMemoryBytes, hostDiskBytes }: DeployedPlan, options: PlannedRunOptions): string {
  const { announce, blobs, store } = options;
  const flags = [
    ...['--continue', '--host', '0.0.0.0', '--port', String(portOf(options)), '--announce', announce],
    ...['--blobs', blobs, ...(store === undefined ? [] : ['--store', store])],
    ...['--merge-workers', String(workers?.count ?? 0)],
  ];
  return `#!/bin/sh
# The host of ${options.name}. It needs ${gibibytes(hostMemoryBytes)} GiB of memory and ${gibibytes(hostDiskBytes)} GiB of disk, and the keys of its stores in the environment.
cd "$(dirname "$0")" || exit
exec heliotrope serve run.yaml ${flags.map(posixQuote).join(' ')} "$@"
`;
}

const workersScript = (
  workers: NonNullable<DeployedPlan['workers']>,
  { name }: PlannedRunOptions,
): string => `#!/bin/bash
# The ${workers.count} merge workers of ${name}, and a spare. Export HELIOTROPE_WORKER_LINK and the bucket's keys, then: sbatch THIS_FILE
# Each needs ${gibibytes(workers.diskBytes)} GiB of local disk in TMPDIR.
#SBATCH --job-name=${name}-workers
#SBATCH --array=1-${withSpare(workers)}
#SBATCH --cpus-per-task=2
#SBATCH --mem=${gibibytes(workers.memoryBytes)}G
${REQUEUE_DIRECTIVES}
# One minute before the time limit, stop the worker and requeue this task of the array.
again() {
  kill -TERM "$!" 2>/dev/null
  wait "$!" && exit 0
  exec scontrol requeue "\${SLURM_ARRAY_JOB_ID}_$SLURM_ARRAY_TASK_ID"
}
trap again USR1
while :; do
  heliotrope worker --state "\${TMPDIR:-/tmp}" &
  wait "$!" && exit 0
  status=$?
  # Restart after a crash or a kill, but not after an error that the worker has explained.
  case $status in 13[4-9]) sleep 5 ;; *) exit "$status" ;; esac
done
`;

function shippedManifests(): readonly (readonly [string, string])[] {
  const shipped = path.join(PACKAGE_FOLDER, 'deploy/kubernetes');
  return ['base', 'workers'].flatMap((folder) =>
    readdirSync(path.join(shipped, folder)).map(
      (name) => [`host/${folder}/${name}`, readFileSync(path.join(shipped, folder, name), 'utf8')] as const,
    ),
  );
}

/** An overlay of deploy/kubernetes/workers. */
function kustomization(plan: DeployedPlan, options: PlannedRunOptions & { readonly image: string }): string {
  const { workers, hostMemoryBytes, hostDiskBytes } = plan;
  const container = '/spec/template/spec/containers/0';
  const quantity = (bytes: number): string => `${gibibytes(bytes)}Gi`;
  const patchOf = (kind: string, memoryBytes: number | undefined, values: Readonly<Record<string, unknown>>) => {
    const memory = ['requests', 'limits'].flatMap((key) =>
      memoryBytes === undefined ? [] : [[`${container}/resources/${key}/memory`, quantity(memoryBytes)] as const],
    );
    const all = [[`${container}/image`, options.image], ...memory, ...Object.entries(values)];
    return { target: { kind }, patch: stringify(all.map(([at, value]) => ({ op: 'replace', path: at, value }))) };
  };
  const variables = {
    HELIOTROPE_ANNOUNCE: options.announce,
    HELIOTROPE_BLOBS: options.blobs,
    HELIOTROPE_MERGE_WORKERS: workers?.count ?? 0,
    ...(options.store !== undefined && { HELIOTROPE_STORE: options.store }),
  };
  const literals = Object.entries(variables).map(([name, value]) => `${name}=${value}`);
  return stringify({
    apiVersion: 'kustomize.config.k8s.io/v1beta1',
    kind: 'Kustomization',
    resources: ['workers'],
    configMapGenerator: [
      { name: 'coordinator', behavior: 'replace', literals },
      { name: 'run', behavior: 'replace', files: ['run.yaml'] },
    ],
    patches: [
      // The limit is enforced by a kill, so it is twice the estimate.
      patchOf('StatefulSet', 2 * hostMemoryBytes + 2 ** 30, {
        '/spec/volumeClaimTemplates/0/spec/resources/requests/storage': quantity(1.1 * hostDiskBytes),
      }),
      {
        target: { kind: 'Service', name: 'coordinator' },
        patch: stringify([{ op: 'replace', path: '/spec/ports/0/port', value: portOf(options) }]),
      },
      patchOf('Job', workers?.memoryBytes, {
        '/spec/parallelism': withSpare(workers),
        ...(workers && { [`${container}/resources/requests/ephemeral-storage`]: quantity(workers.diskBytes) }),
      }),
    ],
  });
}
