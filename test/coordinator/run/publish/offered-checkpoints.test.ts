import { expect, it } from 'vitest';
import { OfferedCheckpoints } from '../../../../src/coordinator/run/publish/offered-checkpoints.ts';
import { HelioError } from '../../../../src/util/errors.ts';

const MINUTE_MS = 60_000;

function offers() {
  const run = { ids: [] as number[], nowMs: 0, writeMs: 0, isFull: false, onDisk: new Set<string>(), writes: 0 };
  const said: string[] = [];
  const list = async () =>
    run.ids.toReversed().map((id) => ({
      ...{ id: String(id), atS: 0, runStep: 10 * id, validationLoss: null, sample: null },
      formats: ['hf' as const],
    }));
  const model = async (id: string) => {
    run.writes++;
    if (run.isFull) throw new HelioError('HELIO-3002', 'No space left.', 'Free some.');
    run.nowMs += run.writeMs;
    run.onDisk.add(id);
    return { folder: id, release: () => void run.onDisk.delete(id) };
  };
  const offered = new OfferedCheckpoints({ list, model }, said.push.bind(said), () => run.nowMs);
  /** Saves another checkpoint after some minutes. @returns the one that visitors then see */
  const save = async (minutes = 0) => {
    run.nowMs += minutes * MINUTE_MS;
    run.ids.push((run.ids.at(-1) ?? 0) + 1);
    return (await offered.newest())?.id;
  };
  return { run, said, offered, save };
}

it('keeps two checkpoints, and a replaced one while it is downloaded, but at most for a day', async () => {
  const { run, offered, save } = offers();
  expect(await save()).toBe('1');
  const slow = offered.open('1')!;
  expect([await save(), await save(60), [...run.onDisk]]).toEqual(['2', '2', ['1', '2']]);
  expect(offered.open('3')).toBeUndefined();
  slow.release();
  // The visitor may still resume.
  expect([await save(4), await save(2), [...run.onDisk]]).toEqual(['2', '5', ['2', '5']]);
  const endless = offered.open('2')!;
  expect([await save(23 * 60), endless.withdrawn!.aborted]).toEqual(['5', false]);
  expect([await save(60), endless.withdrawn!.aborted, [...run.onDisk]]).toEqual(['7', true, ['5', '7']]);

  const last = offered.open('7')!;
  offered.close();
  expect([[...run.onDisk], last.withdrawn!.aborted]).toEqual([['7'], false]);
  last.release();
  expect(run.onDisk.size).toBe(0);
});

it('withdraws a checkpoint that a rollback has discarded, also from a download in progress', async () => {
  const { run, offered, save } = offers();
  await save();
  await save();
  const download = offered.open('2')!;
  run.ids.pop();
  expect([(await offered.newest())?.id, download.withdrawn!.aborted, offered.open('2')]).toEqual([
    '1',
    true,
    undefined,
  ]);
});

it('writes for at most a twentieth of the time, and reports a lasting failure once', async () => {
  const { run, said, save } = offers();
  run.writeMs = MINUTE_MS;
  expect([await save(), await save(18), await save(1)]).toEqual(['1', '1', '3']);
  run.isFull = true;
  expect([await save(30), await save(0), await save(2), run.writes]).toEqual(['3', '3', '3', 4]);
  expect(said).toEqual([expect.stringContaining('No space left')]);
});
