import { setTimeout as sleep } from 'node:timers/promises';
import { describe, expect, it } from 'vitest';
import type { Event } from '../../../src/coordinator/core/events.ts';
import { initialState } from '../../../src/coordinator/core/lifecycle/phases.ts';
import { timedOutPulls } from '../../../src/coordinator/core/merge/pull.ts';
import { transition } from '../../../src/coordinator/state-machine.ts';
import { encodeFrames, joined } from '../../../src/exchange/protocol/frame.ts';
import { contentHash } from '../../../src/exchange/protocol/hash.ts';
import { updateText } from '../../../src/exchange/protocol/identity.ts';
import { hosted, Puppet, RUN } from '../hosted.ts';
import { settingsFor } from '../world.ts';

/** Long enough that a busy machine does not cause a timeout. */
const HEARTBEAT_TIMEOUT_MS = 6_000;

it('an upload that outlasts the heartbeat timeout is awaited, and is sent once', async () => {
  const elements = 2 ** 21;
  const run = await hosted({}, { elements, islands: 1, leaseMs: HEARTBEAT_TIMEOUT_MS });
  const thin = new Puppet(run.server.port, 'thin');
  try {
    await thin.untilPulled(run.invite());
    const payload = new Uint8Array(4 * elements);
    const hash = await contentHash(payload);
    const update = { kind: 'contribution', fragment: 0, version: 0, round: 1, steps: 5, tokens: 50 } as const;
    const content = { ...update, form: 'parameters', codec: 'f32' } as const;
    const signature = await (await thin.identity).sign(updateText(RUN, content, hash));
    const pulls = (): number => thin.told.filter(({ kind }) => kind === 'pull').length;
    const frames = [...encodeFrames({ content: { ...content, signature }, payload, hash })];
    for (const frame of frames) {
      thin.sendRaw(joined(frame));
      await sleep((2 * HEARTBEAT_TIMEOUT_MS) / frames.length);
    }
    await thin.hears('receipt');
    expect([run.server.state.merges, pulls()]).toEqual([1, 1]);
  } finally {
    thin.close();
    await run.close();
  }
});

it('a stalled upload times out, even if it is the only one', async () => {
  const elements = 2 ** 21;
  const run = await hosted({}, { elements, islands: 1, leaseMs: HEARTBEAT_TIMEOUT_MS });
  const stuck = new Puppet(run.server.port, 'stuck');
  try {
    await stuck.untilPulled(run.invite());
    const payload = new Uint8Array(4 * elements);
    const update = { kind: 'contribution', fragment: 0, version: 0, round: 1, steps: 5, tokens: 50 } as const;
    const content = { ...update, form: 'parameters', codec: 'f32', signature: 'A'.repeat(86) } as const;
    const [first, second] = encodeFrames({ content, payload, hash: await contentHash(payload) });
    for (const frame of [first!, second!]) stuck.sendRaw(joined(frame));
    const alive = setInterval(() => stuck.say({ kind: 'alive' }), 200);
    // The island is pulled again.
    await stuck.until(() => stuck.told.filter(({ kind }) => kind === 'pull').length > 1 || stuck.closed);
    clearInterval(alive);
    expect(stuck.closed).toBe(false);
  } finally {
    stuck.close();
    await run.close();
  }
});

it('an island that reports encoding beyond the pull timeout is pulled once', async () => {
  let skippedMs = 0;
  const run = await hosted({ nowMs: () => performance.now() + skippedMs }, { leaseMs: 60_000 });
  const slow = new Puppet(run.server.port, 'slow');
  const answered = async (message: object): Promise<void> => {
    const before = slow.told.length;
    for (const each of [message, { kind: 'alive' }]) slow.say(each);
    await slow.until(() => slow.told.slice(before).some(({ kind }) => kind === 'alive'));
  };
  const untilMs = (): number | undefined => run.server.state.fragments[0]!.stage.untilMs;
  try {
    await slow.untilPulled(run.invite());
    const first = untilMs()!;
    for (const ms of [35_000, 70_000]) {
      await answered({ kind: 'encoding', fragment: 0 });
      skippedMs = ms;
    }
    await expect.poll(untilMs).not.toBe(first);
    await slow.contribute([1, 2, 3, 4, 5, 6]);
    await slow.hears('receipt');
    expect(slow.told.filter(({ kind }) => kind === 'pull')).toHaveLength(1);
  } finally {
    slow.close();
    await run.close();
  }
});

describe('a straggler', () => {
  const LEASE_MS = 4_000;
  const ROUND_MS = 10_000;
  const MERGES = 16;
  const usual = settingsFor({ innerSteps: 10 }, { leaseMs: LEASE_MS, steps: 1_000, expectedIslands: 3 });

  /** Keeps making progress, but never finishes. */
  const dawdling = (passedMs: number): { share: number; encodingAgoMs?: number } => ({
    share: Math.min(0.99, passedMs / (passedMs + 500)),
  });

  /** Two islands answer at once, and the third progresses as given. Returns each merge's wait. */
  function waitsMs(settings = usual, progressAt = dawdling, elements?: number): readonly number[] {
    const names = ['a', 'b', 'dawdler'];
    let state = initialState(settings);
    let nowMs = 0;
    const tell = (event: Event): void => {
      ({ state } = transition(settings, state, event, nowMs));
    };
    for (const island of names) tell({ kind: 'joined', island, key: island, invitation: null, holds: [] });
    for (const island of names) tell({ kind: 'ready', island, restored: null });
    for (const part of [0, 1])
      tell({ kind: 'evaluated', island: 'a', evaluation: state.evaluation!.id, part, lossSum: 1, tokens: 1 });
    const waits: number[] = [];
    while (state.merges < MERGES) {
      const { version } = state.fragments[0]!;
      nowMs += ROUND_MS;
      for (const island of names) tell({ kind: 'due', island, fragment: 0, version, slackMs: 0 });
      // A due report counts once the steps are plausible.
      while (state.fragments[0]!.stage.kind !== 'pulling') {
        nowMs += 250;
        tell({ kind: 'tick' });
      }
      const round = state.merges + 1;
      const work = { kind: 'contributed', fragment: 0, version, round, steps: 10, tokens: 1_000, length: 1 } as const;
      nowMs += 100;
      for (const island of ['a', 'b']) tell({ ...work, island });
      const sinceMs = nowMs;
      while (state.merges < round) {
        nowMs += 250;
        const progress = { island: 'dawdler', ...progressAt(nowMs - sinceMs) };
        if (progress.share >= 1) tell({ ...work, island: 'dawdler' });
        if (timedOutPulls(state, nowMs).length > 0)
          tell({ kind: 'arriving', fragment: 0, shares: [progress], ...(elements && { elements }) });
        tell({ kind: 'tick' });
        const { evaluation } = state;
        for (const part of evaluation === null ? [] : [0, 1])
          tell({ kind: 'evaluated', island: 'a', evaluation: evaluation!.id, part, lossSum: 1, tokens: 1 });
      }
      waits.push(nowMs - sinceMs);
    }
    return waits;
  }

  it('delays a merge by at most one round, and is awaited with exponential backoff', () => {
    const waits = waitsMs();
    for (const ms of waits) expect(ms).toBeLessThanOrEqual(ROUND_MS + 500);
    expect(waits.filter((ms) => ms > LEASE_MS).length).toBeLessThan(5);
    expect(waits.filter((ms) => ms <= 1_500).length).toBeGreaterThan(MERGES / 2);
  });

  it('is not late while it encodes for three rounds, nor during the upload that follows', () => {
    const progressAt = (ms: number) => ({
      share: Math.max(0, ms - 30_000) / 3_500,
      encodingAgoMs: ms <= 30_000 ? ms % 1_000 : ms - 30_000,
    });
    expect(new Set(waitsMs(usual, progressAt))).toEqual(new Set([33_500]));
  });

  it('that never stops encoding is awaited for a time that grows with the model, and less and less often', () => {
    const encoding = () => ({ share: 0, encodingAgoMs: 0 });
    // A minute, a second per ten million values, and one more timeout.
    for (const [elements, maxMs] of [
      [1e3, 60_000],
      [1e9, 160_000],
    ] as const) {
      const waits = waitsMs(usual, encoding, elements);
      expect(waits[0]).toBeGreaterThan(maxMs);
      expect(Math.max(...waits)).toBeLessThan(maxMs + LEASE_MS + 500);
      expect(waits.filter((ms) => ms > LEASE_MS).length).toBeLessThan(5);
    }
  });

  it('is always awaited for a heartbeat timeout with a fixed schedule', () => {
    const waits = waitsMs({ ...usual, outer: { ...usual.outer, schedule: 'fixed' } });
    expect(Math.min(...waits)).toBeGreaterThan(LEASE_MS - 500);
  });
});
