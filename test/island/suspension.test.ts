import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { type ExplainedStatus, explainedStatus, type Reason } from '../../src/exchange/protocol/status.ts';
import { EngineSuspension } from '../../src/island/node/suspension/engine-suspension.ts';
import { StepInterrupted } from '../../src/ml/training/step-interrupted.ts';
import { HelioError } from '../../src/util/errors.ts';
import { suspendableTrainer } from './suspendable-trainer.ts';

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-suspension-'));
afterAll(() => rmSync(folder, { recursive: true }));

describe('a suspended engine', () => {
  /** Trains, uploads, takes a merge, trains on and validates. The reference is the same island without a pause. */
  async function trained(settings: object, kept: 'none' | 'share' | 'moved', pauses: boolean) {
    const { trainer, holder, flag, starts, steps } = await suspendableTrainer(folder, settings, { isPaused: pauses });
    expect(starts).toHaveLength(pauses ? 0 : 1);
    flag[0] = 0;
    await holder.resume();
    await steps(2);
    const from = await trainer.snapshot(0);
    await steps(2);
    if (pauses) await holder.suspend();
    const uploaded = await trainer.snapshot(0);
    const merged = uploaded.map((x, i) => x + 0.01 * Math.sin(i));
    await trainer.take(
      0,
      merged,
      kept === 'moved' ? { kind: kept, from } : { kind: 'share', share: kept === 'none' ? 0 : 0.5 },
      4,
    );
    expect(starts).toHaveLength(1);
    await holder.resume();
    await steps(1);
    if (pauses) await holder.suspend();
    await holder.resume();
    await steps(2);
    const result = { uploaded, own: await trainer.snapshot(0), validation: await trainer.evaluate(0, 1) };
    await trainer.release();
    return result;
  }

  it.each([
    ['AdamW', { inner: { optimizer: 'adamw' } }, 'share'],
    ['Muon', { inner: { optimizer: 'muon' } }, 'moved'],
    ['FedProx', { outer: { strategy: 'fedprox', innerSteps: 4 } }, 'none'],
    ['SCAFFOLD', { outer: { strategy: 'scaffold', innerSteps: 4 } }, 'none'],
  ] as const)('uploads, merges and continues with the same bits: %s', async (_, settings, kept) => {
    const expected = await trained(settings, kept, false);
    expect(expected.validation.tokens).toBeGreaterThan(0);
    expect(await trained(settings, kept, true)).toEqual(expected);
  });

  it('starts for neither a step nor a validation while the owner needs the device', async () => {
    const { trainer, starts } = await suspendableTrainer(folder, {}, { isPaused: true });
    await expect(trainer.step()).rejects.toThrow(StepInterrupted);
    await expect(trainer.evaluate(0, 1)).rejects.toThrow(StepInterrupted);
    expect(starts).toEqual([]);
    await trainer.release();
  });
});

describe('the decision to suspend', () => {
  function island() {
    const state = { nowMs: 0, hasWork: true, isLoaded: true, failure: undefined as Error | undefined, starts: 0 };
    const rules = { rest: null as ExplainedStatus | null, dutyShare: 1, watch() {} };
    const suspension = new EngineSuspension({
      rules,
      async suspend() {
        state.isLoaded = false;
      },
      async resume() {
        state.starts++;
        if (state.failure !== undefined) throw state.failure;
        state.isLoaded = true;
      },
      isPrepared: () => true,
      hasWork: () => state.hasWork,
      nowMs: () => state.nowMs,
      say() {},
    });
    const pass = async (seconds: number): Promise<void> => {
      for (let i = 0; i < seconds; i++) {
        state.nowMs += 1_000;
        await suspension.tick();
      }
    };
    const pause = (reason: Reason | null): void => {
      rules.rest = reason === null ? null : explainedStatus('away', reason, null);
    };
    return { state, suspension, pass, pause };
  }

  it.each(['paused-by-owner', 'owner-active', 'gpu-busy', 'switched-off'] as const)(
    'frees the engine at once for %s, and stays away until it runs again',
    async (reason) => {
      const { state, suspension, pass, pause } = island();
      pause(reason);
      await pass(1);
      expect([state.isLoaded, suspension.flag[0]]).toEqual([false, 1]);
      pause(null);
      expect(suspension.rest?.reason).toBe('engine-starts');
      await pass(1);
      expect([state.isLoaded, suspension.flag[0], suspension.rest]).toEqual([true, 0, null]);
    },
  );

  it('keeps the engine during a short pause, and frees it for the night', async () => {
    const { state, suspension, pass, pause } = island();
    pause('no-sun');
    await pass(100);
    expect([state.isLoaded, suspension.flag[0]]).toEqual([true, 0]);
    await pass(30);
    expect(state.isLoaded).toBe(false);
  });

  it('frees the engine while the host has no work, and stays available', async () => {
    const { state, suspension, pass } = island();
    state.hasWork = false;
    await pass(700);
    expect([state.isLoaded, state.starts, suspension.rest]).toEqual([false, 0, null]);
    state.hasWork = true;
    await pass(1);
    expect(state.isLoaded).toBe(true);
  });

  it('tries again each minute while the GPU is full, and says why it waits', async () => {
    const { state, suspension, pass, pause } = island();
    pause('gpu-busy');
    await pass(1);
    state.failure = new HelioError('HELIO-2003', 'Training ran out of memory.', '');
    pause(null);
    await pass(150);
    expect(state.starts).toBe(3);
    expect(suspension.obstacle).toMatch(/^Training ran out of memory/);
    state.failure = undefined;
    await pass(60);
    expect([state.isLoaded, suspension.rest]).toEqual([true, null]);
  });

  it('stays away after a pause has ended a start, and starts afresh', async () => {
    const { state, suspension, pass, pause } = island();
    pause('paused-by-owner');
    await pass(1);
    state.failure = new StepInterrupted();
    pause(null);
    await pass(1);
    expect([suspension.isSuspended, suspension.rest?.reason]).toEqual([true, 'engine-starts']);
    state.failure = undefined;
    await pass(1);
    expect([state.starts, state.isLoaded, suspension.rest]).toEqual([2, true, null]);
  });

  it('starts the engine again for a GPU that appears later', async () => {
    const { state, suspension, pass } = island();
    await pass(1);
    suspension.restart();
    await pass(5);
    expect([state.starts, state.isLoaded, suspension.rest]).toEqual([1, true, null]);
  });
});
