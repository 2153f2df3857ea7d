import { readdirSync } from 'node:fs';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { parse } from 'yaml';
import { hostScript, slurmScript } from '../../../src/cli/deploy/host.ts';
import { asYaml, job } from '../../../src/cli/deploy/kubernetes.ts';
import { ROOT, scratch, startWarm, tinyRun } from '../../e2e/command.ts';
import { forkedPython, PYTHON } from '../../pytorch/python.ts';
import { invitationOf, launch } from './installed.ts';
import { ISLAND } from './islands.ts';

const island = { ...ISLAND, nodes: 1, gpus: 0, cpus: 1, script: undefined, arguments: ['--threads', '1'] };

// A Python island is refused by such a run.
it.skipIf(PYTHON === undefined)(
  'the files for a host, Slurm and Kubernetes train a run with secure aggregation in PyTorch',
  async () => {
    const folder = scratch();
    const settings = { islands: 3, outer: { innerSteps: 5, secureAggregation: { minSites: 3 } }, stop: { steps: 10 } };
    const host = startWarm(['serve', tinyRun(folder, 'masked', settings), '--port', '0', '--json'], folder);
    onTestFinished(() => void host.child.kill('SIGKILL'));
    const link = await invitationOf(host);
    const manifest = parse(asYaml(job(island, { image: 'a:1', namespace: undefined, claim: 'state' })));
    // The kubelet reads `$$` as `$`.
    const inPod = manifest.spec.template.spec.containers[0].command.map((word: string) => word.replaceAll('$$', '$'));
    const asInImage = { HELIOTROPE_PYTHON: forkedPython() };
    const activated = {
      PATH: `${path.dirname(forkedPython())}:/usr/bin:/bin`,
      PYTHONPATH: path.join(ROOT, 'python/src'),
    };
    const machines = (
      [
        [['sh', '-c', hostScript(island)], activated],
        [['bash', '-c', slurmScript(island)], activated],
        [inPod, asInImage],
      ] as const
    ).map(([command, software]) => {
      const state = scratch();
      return { state, ...launch(command, { ...software, HELIOTROPE_STATE: state, HELIOTROPE_INVITATION: link }) };
    });
    for (const { state, status, stderr } of machines) {
      expect(await status, stderr()).toBe(0);
      expect(stderr()).toMatch(/training with PyTorch on the CPU.*trained \d+ steps.*over for this island: finished/s);
      expect(stderr()).not.toContain(link.split('invitation=')[1]);
      expect(readdirSync(state)).toContain('island.key');
      expect(readdirSync(path.join(state, 'islands'))).toEqual([expect.stringMatching(/^masked-.*attic-[0-9a-f]{4}$/)]);
    }
    expect((await host.done).status).toBe(0);
  },
);
