/** What a user would pick instead of Heliotrope, run as whole commands. */
import { rmSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import path from 'node:path';
import { installTorchft } from '../../scripts/install/torchft.mjs';
import { UPLINK_BITS_PER_S, withMachines } from './machines.ts';
import { costOf, type Run } from './runs.ts';
import { score, scriptFile } from './score.ts';
import type { Context, Split, Task } from './tasks.ts';
import { hashOfFiles, kept, WORKSPACE } from './workspace.ts';

const PEERS = {
  single: { script: 'peer_pretrain', machines: 1 },
  ddp: { script: 'peer_pretrain', machines: 2 },
  torchft: { script: 'peer_pretrain', machines: 2 },
  peft: { script: 'peer_peft', machines: 1 },
  trl: { script: 'peer_trl', machines: 1 },
} as const;
const ONE_THREAD = { OMP_NUM_THREADS: '1', MKL_NUM_THREADS: '1', TOKENIZERS_PARALLELISM: 'false' };

export type Peer = keyof typeof PEERS;
export type Hyperparameters = Readonly<Record<string, number>>;

export interface PeerRun {
  readonly peer: Peer;
  readonly hyperparameters: Hyperparameters;
  /** A run that is scored on validation data is a tuning trial. It has one thread, and its links are not throttled. */
  readonly split: Split;
  readonly repeat: number;
}

/** A stored run stays valid while the peer's script, data and settings do, whatever changes in Heliotrope. */
export function runPeer(context: Context, task: Task, run: PeerRun): Promise<Run> {
  const { script, machines: count } = PEERS[run.peer];
  const scripts = hashOfFiles([script, 'records', 'score'].map(scriptFile));
  const scoring = task.scoring![run.split];
  return kept<Run>(`${task.id}-${run.peer}`, [scripts, task.peerSettings, scoring, run], async (folder) => {
    const python = run.peer === 'torchft' ? installTorchft(context.python) : context.python;
    const out = path.join(folder, 'model');
    const threads = task.hasHomes || run.split === 'validation' ? 1 : availableParallelism();
    const options = Array.from({ length: count }, (_, rank) => ({
      name: `rank-${rank}`,
      home: path.join(WORKSPACE, 'peer-home'),
      threads,
      upBitsPerS: run.split === 'test' ? UPLINK_BITS_PER_S : undefined,
    }));
    const environment = { GLOO_SOCKET_IFNAME: 'eth0', ...(threads === 1 && ONE_THREAD) };
    const usages = await withMachines(python, folder, options, (machines) => {
      const addresses = machines.map(({ address }) => address);
      const settings = { ...task.peerSettings, ...run.hyperparameters, method: run.peer, addresses, out };
      return Promise.all(
        machines.map((machine, rank) =>
          machine.run([python, scriptFile(script), JSON.stringify({ ...settings, rank })], environment),
        ),
      );
    });
    const loss = await score(context.python, out, scoring);
    rmSync(out, { recursive: true });
    return { ...(count > 1 ? costOf(usages, []) : costOf([], usages)), checkout: context.checkout, loss };
  });
}
