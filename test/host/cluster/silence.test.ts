import { describe, expect, it } from 'vitest';
import {
  AloneWatch,
  BEAT_MS,
  DISCONNECTED_MS,
  type Heard,
  SILENT_MS,
  SilenceWatch,
} from '../../../src/host/failover/failure-detector.ts';

/** Looks once a beat from 0 on. @returns when the host counted as gone for the first time; undefined where it never did */
function goneAtMs(heardAt: (ms: number) => Omit<Heard, 'host'> | 'no answer', forMs = 60_000): number | undefined {
  const watch = new SilenceWatch();
  for (let ms = 0; ms <= forMs; ms += BEAT_MS) {
    const heard = heardAt(ms);
    if (heard !== 'no answer' && watch.look([{ host: 'b', ...heard }], ms).has('b')) return ms;
  }
  return undefined;
}

describe('a host', () => {
  it('that beats is there, also when a beat is late now and then', () => {
    expect(goneAtMs((ms) => ({ beat: Math.floor(ms / 5_000), isConnected: true }))).toBeUndefined();
  });

  it('that was killed is gone as soon as its connection has been away for a moment', () => {
    const killed = (ms: number) => ({ beat: Math.min(ms, 20_000), isConnected: ms <= 20_000 });
    expect(goneAtMs(killed)).toBe(20_000 + DISCONNECTED_MS);
  });

  it('that stands still with its connection open is gone after a longer while', () => {
    expect(goneAtMs((ms) => ({ beat: Math.min(ms, 20_000), isConnected: true }))).toBe(20_000 + SILENT_MS);
  });

  it('that connects anew in time was never gone', () => {
    const cut = (ms: number) => ({ beat: ms < 9_000 ? 1 : ms, isConnected: ms < 7_000 || ms >= 9_000 });
    expect(goneAtMs(cut)).toBeUndefined();
  });

  it('is not taken for gone after the database was away for everybody', () => {
    // For half a minute nobody could write; then each comes back within two seconds.
    const away = (ms: number) =>
      ms > 10_000 && ms < 40_000
        ? ('no answer' as const)
        : { beat: ms <= 10_000 ? ms : ms < 42_000 ? 10_000 : ms, isConnected: ms <= 10_000 || ms >= 42_000 };
    expect(goneAtMs(away)).toBeUndefined();
  });
});

describe('a host whose database does not answer', () => {
  /** @returns when it finds that it is alone, if it asks the others once a beat */
  const aloneAtMs = (answersOthers: (ms: number) => boolean): number | undefined => {
    const watch = new AloneWatch();
    for (let ms = SILENT_MS; ms <= 60_000; ms += BEAT_MS) if (watch.look(answersOthers(ms), ms)) return ms;
    return undefined;
  };

  it('is alone where the others go on', () => {
    expect(aloneAtMs(() => true)).toBeLessThan(2 * SILENT_MS);
  });

  it('is not where the others notice a moment later, or find the database again a moment earlier', () => {
    expect(aloneAtMs((ms) => ms < SILENT_MS + 2_000 || (ms > 40_000 && ms < 44_000))).toBeUndefined();
  });
});
