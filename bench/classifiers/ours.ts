/** Heliotrope's side: whole commands of the installed package. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import { PYTHON } from '../../scripts/install/pytorch.mjs';
import type { ServeLine } from '../../src/coordinator/report/records.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { orUndefined } from '../../src/util/attempt.ts';
import { installCheckout, productVersion } from '../race/workspace.ts';
import { kept, WORKSPACE } from './workspace.ts';

export interface Run {
  /** The folder of the saved model. */
  readonly model: string;
  readonly wallS: number;
  /** Of all processes together. */
  readonly peakBytes: number;
  readonly summary: Summary;
}

/** An island that joins a served run. It joins, or is killed, after that many merges. */
export interface Member {
  readonly flags: readonly string[];
  /** A command that slows it down. */
  readonly wrapper?: readonly string[];
  readonly joinsAfter?: number;
  readonly isKilledAfter?: number;
}

const POLL_MS = 250;

/** The proportional set size of a process and its descendants. */
function treeBytes(pid: number | string): number {
  const read = (file: string): string => orUndefined(() => readFileSync(`/proc/${pid}/${file}`, 'utf8')) ?? '';
  const threads = orUndefined(() => readdirSync(`/proc/${pid}/task`)) ?? [];
  const children = threads.flatMap((thread) => read(`task/${thread}/children`).match(/\d+/g) ?? []);
  return children.reduce(
    (sum, child) => sum + treeBytes(child),
    1024 * Number(/^Pss:\s+(\d+)/m.exec(read('smaps_rollup'))?.[1] ?? 0),
  );
}

/** `heliotrope train`, or with `members`, `heliotrope serve`. Memory is polled only if `measuresMemory`. */
export async function runOurs(
  id: string,
  runFile: object,
  { members, measuresMemory = false }: { readonly members?: readonly Member[]; readonly measuresMemory?: boolean } = {},
): Promise<Run> {
  const { version, command } = await installCheckout(productVersion());
  return kept<Run>(id, [version, runFile, members], async (cwd) => {
    const start = (args: readonly string[], home: string, wrapper: readonly string[] = []): ChildProcess => {
      const [program, ...rest] = [...wrapper, ...command, ...args];
      const env = { ...process.env, HELIOTROPE_HOME: home, HELIOTROPE_PYTHON: PYTHON };
      return spawn(program!, rest, { cwd, env, stdio: ['ignore', 'pipe', 'pipe'] });
    };
    writeFileSync(path.join(cwd, 'run.yaml'), JSON.stringify({ name: 'run', ...runFile }));
    const [beganMs, args] = [performance.now(), members ? ['serve', '--port', '0', '--no-lan', '--jsonl'] : ['train']];
    const host = start([...args, 'run.yaml'], path.join(WORKSPACE, 'home'));
    const [closed, errors] = [once(host, 'close'), text(host.stderr!)];
    let peakBytes = 0;
    const poll = setInterval(() => {
      if (measuresMemory) peakBytes = Math.max(peakBytes, treeBytes(host.pid!));
    }, POLL_MS);
    const islands = new Map<Member, ChildProcess>();
    try {
      let [invitation, merges] = ['', 0];
      for await (const json of createInterface({ input: host.stdout! })) {
        const line = members && (JSON.parse(json) as ServeLine);
        if (line?.kind === 'serving') ({ invitation } = line);
        if (line?.kind === 'record' && line.record.kind === 'merge') merges++;
        for (const [i, member] of (invitation === '' ? [] : members!).entries()) {
          if (merges >= (member.isKilledAfter ?? Number.POSITIVE_INFINITY)) islands.get(member)!.kill('SIGKILL');
          if (islands.has(member) || merges < (member.joinsAfter ?? 0)) continue;
          const name = `island-${i + 1}`;
          const flags = [
            '--name',
            name,
            '--threads',
            '1',
            '--no-fetch',
            '--state',
            path.join(cwd, name),
            ...member.flags,
          ];
          const island = start(['join', invitation, ...flags], path.join(WORKSPACE, name), member.wrapper);
          void text(island.stderr!).then((log) => writeFileSync(path.join(cwd, `${name}.log`), log));
          islands.set(
            member,
            island.once('close', (code) => code && host.kill()),
          );
        }
      }
      const [code] = await closed;
      const [wallS, model] = [(performance.now() - beganMs) / 1_000, path.join(cwd, 'runs/run')];
      if (code !== 0) throw new Error(`The run in ${cwd} failed: ${(await errors).slice(-2_000)}`);
      return { model, wallS, peakBytes, summary: JSON.parse(readFileSync(path.join(model, 'summary.json'), 'utf8')) };
    } finally {
      clearInterval(poll);
      for (const each of [host, ...islands.values()]) each.kill('SIGKILL');
    }
  });
}
