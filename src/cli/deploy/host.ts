import { type DeployedIsland, identity } from './island.ts';
import { startsFullIsland } from './island-type.ts';
import { launchOnHost } from './launch.ts';

/** Shell scripts that start an island on a GPU host or a Slurm cluster. */

/** An island's state folder, as a shell path. */
export const stateFolder = (name: string): string => `~/.local/state/heliotrope/${name}`;

const prepare = (name: string): string => `set -eu
umask 077
HELIOTROPE_STATE="\${HELIOTROPE_STATE:-${stateFolder(name).replace('~', '$HOME')}}"
${identity(name)}
# The link is a secret: it comes from the environment, or from a file that only its owner can read.
if [ -z "\${HELIOTROPE_INVITATION:-}" ]; then
  if [ ! -s "$HELIOTROPE_STATE/invitation" ]; then
    echo "There is no invitation. Write the link into $HELIOTROPE_STATE/invitation, and start this again." >&2
    exit 2
  fi
  HELIOTROPE_INVITATION=$(cat "$HELIOTROPE_STATE/invitation")
fi
export HELIOTROPE_INVITATION`;

/** A background command gets no stdin unless it comes from another descriptor. */
const START_AND_FORWARD_SIGNALS = `start() {
  { "$@" <&3 3<&- & } 3<&0
  island=$!
  trap 'kill -TERM "$island" 2>/dev/null || :; wait "$island"; exit $?' INT TERM HUP
  wait "$island"
}
`;

/** A script for a terminal, systemd or a container. SIGINT and SIGTERM make the island leave the run. */
export const hostScript = (island: DeployedIsland): string => `#!/bin/sh
# An island of a Heliotrope run, on this machine. It ends when the run is over; Ctrl-C leaves the run.
# As a service: systemd-run --user --unit=${island.name} -E PATH -p Restart=on-failure -p RestartSec=30 -p KillMode=mixed sh "$PWD/THIS_FILE"
${prepare(island.name)}
${startsFullIsland(island) ? START_AND_FORWARD_SIGNALS : ''}${launchOnHost(island, { python: (command) => `exec ${command}`, endpoint: [] })}
`;

/** Slurm requeues a job after preemption. One minute before the time limit, it signals the script to do so itself. */
export const REQUEUE_DIRECTIVES = `#SBATCH --signal=B:USR1@60
#SBATCH --requeue
#SBATCH --open-mode=append`;

export function slurmScript(island: DeployedIsland): string {
  const { name, nodes, gpus, cpus, memoryGiB } = island;
  const asked = [
    `job-name=${name}`,
    `nodes=${nodes}`,
    'ntasks-per-node=1',
    ...(gpus === 0 ? [] : [`gpus-per-node=${gpus}`]),
    `cpus-per-task=${cpus}`,
    ...(memoryGiB === undefined ? [] : [`mem=${memoryGiB}G`]),
  ];
  // Other jobs may share the first node, so the port depends on the job id.
  const endpoint = ['--rdzv-endpoint="$first:$((20000 + SLURM_JOB_ID % 10000))"'];
  return `#!/bin/bash
# An island of a Heliotrope run. Partition, account and time limit as usual: sbatch --time=24:00:00 THIS_FILE
${asked.map((option) => `#SBATCH --${option}`).join('\n')}
# Run one instance at a time, and requeue after preemption or at the time limit.
#SBATCH --dependency=singleton
${REQUEUE_DIRECTIVES}
${prepare(name)}
${nodes === 1 ? '' : 'first=$(scontrol show hostnames "$SLURM_JOB_NODELIST" | head -n 1)\n'}# One minute before the time limit, leave the run and requeue the job.
again() {
  scancel --signal=TERM "$SLURM_JOB_ID"
  wait "$!" && exit 0
  exec scontrol requeue "$SLURM_JOB_ID"
}
start() {
  trap again USR1
  srun --kill-on-bad-exit=1 --cpus-per-task=${cpus} "$@" &
  wait "$!"
}
${launchOnHost(island, { python: (command) => `start ${command}${startsFullIsland(island) ? '; exit' : ''}`, endpoint })}
`;
}
