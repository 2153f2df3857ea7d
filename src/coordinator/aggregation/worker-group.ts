import type { MergeWorker } from './merge-worker.ts';
import type { WorkerSetup } from './slice-calls.ts';
import { allEnded } from './turns.ts';

/**
 * Several workers as one. Its slices are dealt in turn, like those of a run. Every method of a `SliceWorker` but `begin`
 * and `release` concerns one slice, whose unit is its first argument or a field of it.
 */
export function workerGroup(members: readonly MergeWorker[]): MergeWorker {
  const count = members.length;

  function begin({ layouts, steps, bufferBytes, ...setup }: WorkerSetup): Promise<void> {
    return allEnded(
      members.map((member, index) => {
        const isOwn = (_: unknown, unit: number): boolean => unit % count === index;
        const own = { layouts: layouts.filter(isOwn), steps: steps.filter(isOwn), bufferBytes: bufferBytes / count };
        return member.call('begin', [{ ...setup, ...own }]);
      }),
    );
  }

  function call(method: string, args: readonly unknown[], handOver?: readonly ArrayBuffer[]): Promise<unknown> {
    if (method === 'begin') return begin(args[0] as WorkerSetup);
    if (method === 'release') return allEnded(members.map((member) => member.call(method, args)));
    const [first, ...rest] = args as [number | { readonly unit: number }, ...unknown[]];
    const unit = typeof first === 'number' ? first : first.unit;
    const own = Math.floor(unit / count);
    const renumbered = typeof first === 'number' ? own : { ...first, unit: own };
    return members[unit % count]!.call(method, [renumbered, ...rest], handOver);
  }

  return {
    threads: count,
    call: call as MergeWorker['call'],
    end: () => allEnded(members.map((member) => member.end())),
  };
}
