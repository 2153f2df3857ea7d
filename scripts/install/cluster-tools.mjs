/**
 * Slurm and an SSH server, which tests start in network namespaces. Offers to install missing Debian packages.
 *
 * Usage: node scripts/install/cluster-tools.mjs     exit status 0 when all are installed
 */
import { existsSync } from 'node:fs';
import { installPackage } from './debian.mjs';

const PROGRAMS = {
  slurmctld: '/usr/sbin/slurmctld',
  slurmd: '/usr/sbin/slurmd',
  'slurm-client': '/usr/bin/sbatch',
  'openssh-server': '/usr/sbin/sshd',
};

const missing = () => Object.keys(PROGRAMS).filter((name) => !existsSync(PROGRAMS[name]));
for (const name of missing()) installPackage(name, 'the tests with Slurm and an SSH tunnel');
process.exitCode = missing().length === 0 ? 0 : 1;
