import { spawn } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { hostScript } from '../../../src/cli/deploy/host.ts';
import { posixQuote } from '../../../src/cli/deploy/shell.ts';
import { ROOT, scratch, startWarm, tinyRun } from '../../e2e/command.ts';
import { forkedPython, PYTHON } from '../../pytorch/python.ts';
import { ISLAND } from './islands.ts';

/** Rank 1 crashes on the first attempt. On the second, all ranks wait to be stopped. */
const SCRIPT = `
import os, signal, sys, time
import torch.distributed as dist

def say(*words):
    # At once with its end: two ranks would write into each other's lines.
    os.write(1, (" ".join(map(str, words)) + "\\n").encode())

def leave(*_):
    say("left", dist.get_rank())
    os._exit(0)

dist.init_process_group("gloo")
signal.signal(signal.SIGTERM, leave)
died = os.path.join(os.environ["HELIOTROPE_STATE"], "died")
first = not os.path.exists(died)
dist.barrier()
if first and dist.get_rank() == 1:
    open(died, "w").close()
    os.kill(os.getpid(), signal.SIGKILL)
if not first:
    say("again", dist.get_rank(), sys.argv[1:])
time.sleep(100)
`;

/** A PATH whose `torchrun` runs PyTorch's own script in a Python that has imported PyTorch already. */
function pathWithTorchrun(folder: string): string {
  const installed = path.dirname(PYTHON!);
  const command = [forkedPython(), path.join(installed, 'torchrun')].map(posixQuote).join(' ');
  writeFileSync(path.join(folder, 'torchrun'), `#!/bin/sh\nexec ${command} "$@"\n`, { mode: 0o755 });
  return `${folder}:${installed}:/usr/bin:/bin`;
}

describe.skipIf(PYTHON === undefined)('torchrun', () => {
  it('restarts all ranks when one crashes, and lets them exit cleanly on SIGTERM', async () => {
    const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-torchrun-'));
    const script = path.join(folder, 'train.py');
    writeFileSync(script, SCRIPT);
    const island = { ...ISLAND, nodes: 1, script, arguments: ["it's $$ ", '$local_rank'] };
    const child = spawn('sh', ['-c', hostScript(island)], {
      env: {
        PATH: pathWithTorchrun(folder),
        HOME: folder,
        HELIOTROPE_STATE: folder,
        HELIOTROPE_INVITATION: 'none',
        // torchrun starts the ranks with this Python.
        PYTHON_EXEC: forkedPython(),
        OMP_NUM_THREADS: '1',
      },
      stdio: ['ignore', 'pipe', 'ignore'],
    });
    try {
      const ended = new Promise((resolve) => child.once('close', resolve));
      let said = '';
      child.stdout.on('data', (data) => {
        said += data;
      });
      const lines = (word: string): readonly string[] =>
        said
          .split('\n')
          .filter((line) => line.startsWith(word))
          .toSorted();
      const given = `["it's $$ ", '$local_rank']`;
      await expect.poll(() => lines('again'), { timeout: 500_000 }).toEqual([`again 0 ${given}`, `again 1 ${given}`]);
      said = '';
      child.kill('SIGTERM');
      await ended;
      expect(lines('left')).toEqual(['left 0', 'left 1']);
    } finally {
      child.kill('SIGKILL');
      rmSync(folder, { recursive: true, force: true });
    }
  });

  it('trains with the built-in loop, and leaves the run cleanly at SIGTERM', async () => {
    const folder = scratch();
    const host = startWarm(
      ['serve', tinyRun(folder, 'our', { islands: 1, stop: { steps: 50_000 } }), '--port', '0'],
      folder,
    );
    const invited = /heliotrope join '([^']+)'/;
    await host.said(invited);
    const island = spawn('sh', ['-c', hostScript({ ...ISLAND, nodes: 1, gpus: 0, script: undefined })], {
      env: {
        PATH: pathWithTorchrun(folder),
        PYTHONPATH: path.join(ROOT, 'python/src'),
        HOME: folder,
        HELIOTROPE_INVITATION: invited.exec(host.stderr())![1],
        PYTHON_EXEC: forkedPython(),
        OMP_NUM_THREADS: '1',
      },
      stdio: ['ignore', 'ignore', 'pipe'],
    });
    try {
      let said = '';
      island.stderr.on('data', (data) => {
        said += data;
      });
      const ended = new Promise((resolve) => island.once('close', resolve));
      await host.said(/attic-[0-9a-f]{4} is ready/);
      island.kill('SIGTERM');
      await ended;
      expect(said).toContain('stopped; run the same command to rejoin');
    } finally {
      island.kill('SIGKILL');
      host.child.kill('SIGTERM');
      await host.done;
      rmSync(folder, { recursive: true, force: true });
    }
  });
});
