import { stringify } from 'yaml';
import { MICRO } from '../../market/core/ledger/money.ts';
import { BLOCKS_AN_HOUR, uactOfHour } from '../../market/core/sdl.ts';
import { HelioError } from '../../util/errors.ts';
import { type DeployedIsland, identity } from './island.ts';
import { forKubelet } from './kubernetes.ts';
import { launchInContainer } from './launch.ts';

/** Generates an island's deployment for Akash, a container marketplace, in its Stack Definition Language 2.0. */

/** Disk size, enough for PyTorch with CUDA, the model and its checkpoints. */
const DISK = '40Gi';
const DEFAULT_MEMORY_GIB = 16;

/**
 * Akash's providers reject a manifest without a global port ("zero global services": chain-sdk,
 * go/manifest/v2beta3/groups.go). An island needs no incoming connection, so the unused discard port (RFC 863) is
 * exposed.
 */
const UNUSED_PORT = 9;
/** NCCL and data loaders exchange tensors through /dev/shm, which has only 64 MB by default. */
const SHARED_MEMORY_MIB_PER_GPU = 2_048;

/** Per-service limits that the chain enforces (chain-sdk, go/node/deployment/v1beta5/validation_config.go). */
const LIMITS = {
  '--gpus': 24,
  '--cpus': 384,
  '--memory': 2_048,
  '--max-price': (1e7 * BLOCKS_AN_HOUR) / MICRO,
} as const;

function requireWithinLimits(values: Readonly<Record<keyof typeof LIMITS, number>>): void {
  for (const [option, limit] of Object.entries(LIMITS)) {
    const value = values[option as keyof typeof LIMITS];
    if (value > limit)
      throw new HelioError(
        'HELIO-1006',
        `${option} is ${value}, and Akash accepts at most ${limit} for one service.`,
        `Use ${option} ${limit} or less.`,
      );
  }
}

/** `perHour` is the maximum hourly price in ACT. Throws HELIO-1006 for a size or price that Akash would reject. */
export function akashSdl(island: DeployedIsland, image: string, perHour: number): string {
  const { name, gpus, cpus, memoryGiB = DEFAULT_MEMORY_GIB } = island;
  requireWithinLimits({ '--gpus': gpus, '--cpus': cpus, '--memory': memoryGiB, '--max-price': perHour });
  // Request a shared-memory volume only for several GPUs, since fewer providers offer RAM volumes.
  const sharedMiB = Math.min(gpus * SHARED_MEMORY_MIB_PER_GPU, (1_024 * memoryGiB) / 2);
  const shared =
    gpus > 1 ? [{ name: 'shm', size: `${sharedMiB}Mi`, attributes: { class: 'ram', persistent: false } }] : [];
  const sdl = {
    version: '2.0',
    services: {
      [name]: {
        image,
        command: ['sh', '-euc'],
        // Akash providers run Kubernetes, so `$` in the command must be escaped for the kubelet.
        args: [forKubelet(`${identity(name)}\n${launchInContainer(island, [])}\n`)],
        env: ['HELIOTROPE_INVITATION=', `HELIOTROPE_STATE=/var/lib/heliotrope/${name}`],
        expose: [{ port: UNUSED_PORT, to: [{ global: true }] }],
        ...(shared.length === 0 ? {} : { params: { storage: { shm: { mount: '/dev/shm' } } } }),
      },
    },
    profiles: {
      compute: {
        [name]: {
          resources: {
            cpu: { units: cpus },
            memory: { size: `${memoryGiB}Gi` },
            ...(gpus === 0 ? {} : { gpu: { units: gpus, attributes: { vendor: { nvidia: null } } } }),
            storage: [{ size: DISK }, ...shared],
          },
        },
      },
      placement: {
        anywhere: { pricing: { [name]: { denom: 'uact', amount: uactOfHour(perHour) } } },
      },
    },
    deployment: { [name]: { anywhere: { profile: name, count: 1 } } },
  };
  return `# An island of a Heliotrope run, on Akash. Put its invitation link after HELIOTROPE_INVITATION= before you deploy it.\n# Akash requires a global port; nothing listens on the one that is exposed.\n${stringify(sdl, { lineWidth: 0 })}`;
}
