/** The merge workers' batch file on a real Slurm cluster of one node, in a network namespace. */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { hostname } from 'node:os';
import path from 'node:path';
import { expect, it } from 'vitest';
import { Network, SERVER_ADDRESS } from '../../bench/community/network.ts';
import { PLAN_DEFAULTS, planResultOf, planTraining } from '../../src/api/plan.ts';
import { deployPlan } from '../../src/cli/deploy/plan-command.ts';
import { MAIN, scratch } from '../e2e/command.ts';
import { canIsolate, startIn } from './namespaces.ts';

const WAIT = { timeout: 120_000, interval: 1_000 };

/** The node has room for one worker, and Slurm's default of no TmpDisk. Jobs get one minute. */
const configuration = (folder: string, node: string): string => `ClusterName=test
SlurmctldHost=${node}(${SERVER_ADDRESS})
AuthInfo=socket=${folder}/munge.socket
StateSaveLocation=${folder}/state
SlurmdSpoolDir=${folder}/spool
SlurmctldPidFile=${folder}/slurmctld.pid
SlurmdPidFile=${folder}/slurmd.pid
MailProg=/bin/true
ProctrackType=proctrack/linuxproc
SlurmdParameters=config_overrides
NodeName=${node} NodeAddr=${SERVER_ADDRESS} CPUs=2 RealMemory=1000000
PartitionName=main Nodes=ALL Default=YES DefaultTime=1
`;

it.runIf(canIsolate('/usr/sbin/slurmctld', '/usr/sbin/slurmd', '/usr/bin/sbatch'))(
  'Slurm accepts the merge workers, and a worker is requeued at the time limit',
  async () => {
    using network = new Network();
    const [folder, namespace] = [scratch(), network.addServer()];
    const at = (name: string): string => path.join(folder, name);
    const planned = planTraining('107B', { ...PLAN_DEFAULTS, islands: '2', devices: 64, up: 10_000 }, () => {});
    writeFileSync(at('plan.json'), JSON.stringify(planResultOf(planned)));
    const options = { name: 'large', announce: 'a.example.org:7000', blobs: 's3://b/runs', script: 'train.py' };
    deployPlan(at('plan.json'), { ...options, out: at('out') }, { json: true, runs: 'runs', environment: {} });
    writeFileSync(at('heliotrope'), `#!/bin/sh\nexec '${process.execPath}' '${MAIN}' "$@"\n`, { mode: 0o755 });

    for (const name of ['state', 'spool']) mkdirSync(at(name));
    writeFileSync(at('slurm.conf'), configuration(folder, hostname().split('.')[0]!));
    // No cgroup is used, and this plugin does not look for any at its start.
    writeFileSync(at('cgroup.conf'), 'CgroupPlugin=cgroup/v1\n');
    writeFileSync(at('munge.key'), crypto.getRandomValues(new Uint8Array(128)), { mode: 0o600 });
    const environment = {
      PATH: `${folder}:${process.env.PATH}`,
      TMPDIR: folder,
      SLURM_CONF: at('slurm.conf'),
      // No host listens there, so the worker keeps retrying.
      HELIOTROPE_WORKER_LINK: `http://${SERVER_ADDRESS}:7000/join/large#worker=${'a'.repeat(43)}`,
    };
    const start = (...command: string[]) => startIn(namespace, command, folder, environment);
    const files = ['key', 'pid', 'seed'].map((name) => `--${name}-file=${at(`munge.${name}`)}`);
    start('/usr/sbin/munged', '--foreground', '--force', `--socket=${at('munge.socket')}`, ...files);
    await expect.poll(() => existsSync(at('munge.socket'))).toBe(true);
    const daemons = [start('/usr/sbin/slurmctld', '-D'), start('/usr/sbin/slurmd', '-D')];
    const state = async () => (await start('sinfo', '-h', '-o', '%T').done).output + daemons.map((d) => d.output());
    await expect.poll(state, WAIT).toMatch(/^idle\n|slurmd initialization failed/);
    expect(await state()).toMatch(/^idle\n/);

    expect(await start('sbatch', '--tmp=41G', 'out/workers.sbatch').done).toMatchObject({ status: 1 });
    const submitted = await start('sbatch', '--parsable', 'out/workers.sbatch').done;
    expect(submitted).toMatchObject({ status: 0 });
    const task = `${submitted.output.trim()}_1`;
    const shown = async () => (await start('scontrol', 'show', 'job', task).done).output;
    await expect.poll(shown, WAIT).toMatch(/JobState=PENDING.*Restarts=1/s);
    expect(readFileSync(at(`slurm-${task}.out`), 'utf8')).toContain('stopped; another worker takes its slices');
  },
);
