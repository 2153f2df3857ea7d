import { stringify } from 'yaml';
import { type DeployedIsland, identity } from './island.ts';
import { launchInContainer } from './launch.ts';

/** Kubernetes manifests that run one island as a Job, a JobSet or a Kubeflow TrainJob. */

export interface ClusterTarget {
  readonly image: string;
  readonly namespace: string | undefined;
  /** A PersistentVolumeClaim for the key, checkpoints and cached base models; if undefined, they are deleted with the pod. */
  readonly claim: string | undefined;
}

/** The Secret with the invitation under the key `link`. It is per island, as islands may join different runs. */
export const secretOf = (name: string): string => `${name}-invitation`;

/** Kubeflow's runtimes use this name for the job and its training container. */
const NODE = 'node';
const PORT = 29_500;
const STATE = '/var/lib/heliotrope';
const TTL_AFTER_FINISHED_S = 86_400;
/** Time to leave the run after SIGTERM. torchrun gives the ranks of a Python island 30 s of it. */
const GRACE_PERIOD_S = 60;
/** Enough restarts for weeks of daily preemption, or for hours of an unreachable host. */
const MAX_RESTARTS = 20;
/** Restarts of a whole JobSet, each of whose jobs retries six times. */
const MAX_JOBSET_RESTARTS = 3;
/** Group ID of the user that the image in deploy/Dockerfile.torch runs as. */
const GROUP = 10_001;

export type Manifest = Readonly<Record<string, unknown>>;

export const asYaml = (manifests: readonly Manifest[]): string =>
  `# An island of a Heliotrope run. Its invitation is in a Secret.\n${manifests
    .map((each) => stringify(each, { lineWidth: 0, aliasDuplicateObjects: false }))
    .join('---\n')}`;

/** An Indexed Job and, for several nodes, a headless Service for the rendezvous. */
export function job(island: DeployedIsland, target: ClusterTarget): readonly Manifest[] {
  const { name, nodes } = island;
  const metadata = metadataOf(island, target);
  const service = {
    apiVersion: 'v1',
    kind: 'Service',
    metadata,
    spec: { clusterIP: 'None', publishNotReadyAddresses: true, selector: metadata.labels },
  };
  const spec = {
    backoffLimit: MAX_RESTARTS,
    ttlSecondsAfterFinished: TTL_AFTER_FINISHED_S,
    ...jobSpec(island, target, `${name}-0`),
  };
  return [...(nodes === 1 ? [] : [service]), { apiVersion: 'batch/v1', kind: 'Job', metadata, spec }];
}

/** A JobSet, which restarts as a whole and which Kueue can queue. */
export function jobSet(island: DeployedIsland, target: ClusterTarget): readonly Manifest[] {
  const template = { spec: jobSpec(island, target, firstOf(island)) };
  const spec = {
    failurePolicy: { maxRestarts: MAX_JOBSET_RESTARTS },
    ttlSecondsAfterFinished: TTL_AFTER_FINISHED_S,
    replicatedJobs: [{ name: NODE, replicas: 1, template }],
  };
  return [{ apiVersion: 'jobset.x-k8s.io/v1alpha2', kind: 'JobSet', metadata: metadataOf(island, target), spec }];
}

/** A TrainJob for Kubeflow Trainer 2.2 or later, whose runtime supplies the pod template. */
export function trainJob(island: DeployedIsland, target: ClusterTarget): readonly Manifest[] {
  const { resources, securityContext, volumeMounts, ...container } = containerOf(island, target, firstOf(island));
  const pod = { ...podOf(target), containers: [{ name: NODE, securityContext, volumeMounts }] };
  const replicatedJobs = [{ name: NODE, template: { spec: { template: { spec: pod } } } }];
  const spec = {
    runtimeRef: { name: 'torch-distributed' },
    trainer: { numNodes: island.nodes, ...container, resourcesPerNode: resources },
    runtimePatches: [{ manager: 'heliotrope', trainingRuntimeSpec: { template: { spec: { replicatedJobs } } } }],
  };
  return [
    { apiVersion: 'trainer.kubeflow.org/v1alpha1', kind: 'TrainJob', metadata: metadataOf(island, target), spec },
  ];
}

const metadataOf = ({ name }: DeployedIsland, { namespace }: ClusterTarget) => ({
  name,
  ...(namespace === undefined ? {} : { namespace }),
  labels: { 'app.kubernetes.io/name': 'heliotrope-island', 'app.kubernetes.io/instance': name },
});

/** The first pod of a JobSet. */
const firstOf = ({ name }: DeployedIsland): string => `${name}-${NODE}-0-0`;

function jobSpec(island: DeployedIsland, target: ClusterTarget, first: string) {
  const pod = {
    // Restart in place, to keep the key and checkpoints.
    restartPolicy: 'OnFailure',
    subdomain: island.name,
    // The island needs no API access, and Service variables could be mistaken for settings.
    automountServiceAccountToken: false,
    enableServiceLinks: false,
    ...podOf(target),
    containers: [{ name: NODE, ...containerOf(island, target, first) }],
  };
  const { labels } = metadataOf(island, target);
  return {
    completionMode: 'Indexed',
    completions: island.nodes,
    parallelism: island.nodes,
    // After a drain, wait until the old pod has ended: both pods would write to the claim under one name.
    ...(target.claim === undefined ? {} : { podReplacementPolicy: 'Failed' }),
    template: { metadata: { labels }, spec: pod },
  };
}

const podOf = ({ claim }: ClusterTarget) => ({
  terminationGracePeriodSeconds: GRACE_PERIOD_S,
  securityContext: { runAsNonRoot: true, fsGroup: GROUP, seccompProfile: { type: 'RuntimeDefault' } },
  volumes: [
    { name: 'state', ...(claim === undefined ? { emptyDir: {} } : { persistentVolumeClaim: { claimName: claim } }) },
    // Ranks and data loaders need more than the default 64 MB of shared memory.
    { name: 'shared-memory', emptyDir: { medium: 'Memory' } },
  ],
});

/** @param first the name of the pod that hosts the rendezvous */
function containerOf(island: DeployedIsland, { image }: ClusterTarget, first: string) {
  const { name, gpus, cpus, memoryGiB } = island;
  const memory = memoryGiB === undefined ? {} : { memory: `${memoryGiB}Gi` };
  const endpoint = [
    `--rdzv-endpoint=${first}.${name}:${PORT}`,
    // Set `is_host` explicitly: the first pod's DNS name may not resolve yet when torchrun tries to detect it.
    '--rdzv-conf=is_host=$((JOB_COMPLETION_INDEX == 0))',
  ];
  const script = `${identity(name)}\n${launchInContainer(island, endpoint)}\n`;
  return {
    image,
    command: ['sh', '-euc', forKubelet(script)],
    env: [
      { name: 'HELIOTROPE_INVITATION', valueFrom: { secretKeyRef: { name: secretOf(name), key: 'link' } } },
      { name: 'HELIOTROPE_STATE', value: `${STATE}/${name}` },
    ],
    resources: {
      requests: { cpu: String(cpus), ...memory },
      limits: { ...(gpus === 0 ? {} : { 'nvidia.com/gpu': String(gpus) }), ...memory },
    },
    // Together with the pod's settings, this meets the `restricted` Pod Security level.
    securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: ['ALL'] } },
    volumeMounts: [
      { name: 'state', mountPath: STATE },
      { name: 'shared-memory', mountPath: '/dev/shm' },
    ],
  };
}

/** The kubelet expands `$(NAME)` in a command, and reads `$$` as `$`. */
export const forKubelet = (text: string): string => text.replace(/\$(?=[$(])/g, () => '$$');
